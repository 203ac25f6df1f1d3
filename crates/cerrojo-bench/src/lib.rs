//! Processes that take turns on one lock, each with its own lock library. The benchmarks and the tests of mixed fleets
//! use them.

pub mod fleet;
pub mod peer;
pub mod process;

/// Errors are reported, not handled.
pub type Result<T, E = Box<dyn std::error::Error + Send + Sync>> = std::result::Result<T, E>;
