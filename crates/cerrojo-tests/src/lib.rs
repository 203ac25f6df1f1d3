//! The code that Cerrojo's test programs share. The programs are in `tests/`, one for each store.
#![cfg(target_os = "linux")]
#![allow(async_fn_in_trait, reason = "a test runs on the thread that started it")]

mod admission;
pub mod batched_renewals;
mod checks;
pub mod child;
pub mod consensus;
pub mod faults;
#[cfg(feature = "fenced-value")]
pub mod fenced_value;
#[cfg(feature = "guides")]
pub mod guides;
pub mod lock_server;
pub mod queue;
pub mod stores;
pub mod suite;
mod test;
mod time;
pub mod waiter;
pub mod waiter_process;
pub mod warnings;

pub use checks::{check_error, goes_on, granted, is_lost, kind, kind_of, let_go, works};
pub use test::{Group, Outcome, bounded, is_long, rounds, run, runtime, test, test_on};
pub use time::{LONG, block_until, connected, eventually, millis, soon, ttl, until};

#[cfg(doctest)]
#[doc = include_str!("../../../docs/sharing.md")]
mod sharing_page {}

#[cfg(all(doctest, feature = "fenced-value", feature = "guides"))]
#[doc = include_str!("../../../docs/fences.md")]
mod fences_page {}

#[cfg(all(doctest, feature = "fenced-value", feature = "guides"))]
#[doc = include_str!("../../../docs/http-fence.md")]
mod http_fence_page {}

#[cfg(doctest)]
#[doc = include_str!("../../../docs/backends/mysql.md")]
mod mysql_page {}
