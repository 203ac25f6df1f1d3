//! Three small models whose every state is explored: Redlock, a lease with a fence, and a lock in a bucket.
//!
//! They model the algorithms, not Cerrojo's code. What they show holds within their stated bounds.

mod bucket;
mod catalog;
mod exploration;
mod fenced_lease;
mod redlock;

pub use catalog::explore_all;
pub use exploration::Exploration;
