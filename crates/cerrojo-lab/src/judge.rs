//! The judge: three verdicts on a history.
//!
//! `docs/lab/history.md` states the rules.

mod belief;
mod endings;
mod grant;
mod grants;
mod judging;
mod locks;
mod resource;
mod search;
mod service;
mod spans;
mod verdict;

pub use judging::{LIMIT, beliefs, judge, leases};
pub use spans::Span;
pub use verdict::{Finding, Judgement, Rule, Ruling, Verdict};
