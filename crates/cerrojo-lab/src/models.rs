//! Two small models whose every state is explored: Redlock, and a lease with a fence.
//!
//! They model the algorithms, not Cerrojo's code. What they show holds within their stated bounds.

mod catalog;
mod exploration;
mod fenced_lease;
mod redlock;

pub use catalog::explore_all;
pub use exploration::Exploration;
