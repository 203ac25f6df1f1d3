//! The judge: three verdicts on a history.
//!
//! `docs/lab/history.md` states the rules.

mod belief;
mod endings;
mod grant;
mod grants;
mod judging;
mod locks;
mod permits;
mod resource;
mod room;
mod search;
mod service;
mod shares;
mod spans;
mod tokens;
mod verdict;
mod windows;

pub use judging::{LIMIT, beliefs, judge, leases};
pub use spans::Span;
pub use verdict::{Finding, Judgement, Rule, Ruling, Verdict};
