//! The verdict on progress: each loss, refusal, error and long wait has a reason in the history.

mod guards;
mod holds;
mod intervals;
mod losses;
mod owners;
mod rules;
mod troubles;
mod verdict;

pub(super) use rules::judge;
pub use verdict::{Lapse, Progress, ProgressRule};
