//! The judge: four verdicts on a history.
//!
//! `docs/lab/history.md` states the rules.

mod belief;
mod clients;
mod endings;
mod grant;
mod grants;
mod judging;
mod locks;
mod permits;
mod progress;
mod resource;
mod revivals;
mod room;
mod search;
mod service;
mod shares;
mod spans;
mod tokens;
mod verdict;
mod verdicts;
mod windows;

pub use judging::{LIMIT, beliefs, judge, judge_all, leases};
pub use progress::{Lapse, Progress, ProgressRule};
pub use spans::Span;
pub use verdict::{Finding, Judgement, Rule, Ruling, Verdict};
pub use verdicts::Verdicts;
