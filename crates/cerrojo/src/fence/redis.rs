//! Fences for keys in Redis. The lock is in any fenced store.
//!
//! Each key has a fence of its own, in the same slot. One script checks the token, raises the fence and makes the access.
//! [`LUA`] is the whole check, for programs in other languages.
//!
//! ```no_run
//! # use cerrojo::{FencedGuard, fence::redis::RedisFence};
//! # async fn book(guard: FencedGuard) -> Result<(), Box<dyn std::error::Error>> {
//! let mut redis = redis::Client::open("redis://data.example")?.get_multiplexed_async_connection().await?;
//! let fence = RedisFence::default();
//! let balance: Option<i64> = fence.under(&guard).get(&mut redis, "account:7").await?;
//! fence.under(&guard).set(&mut redis, "account:7", balance.unwrap_or(0) + 10).await?;
//! # Ok(())
//! # }
//! ```
//!
//! **A fence is as durable as its Redis.** A crash or a failover that loses writes takes the fence back with the data. A policy
//! `allkeys-*` may evict the fence alone. In both cases an older holder is admitted again.
//!
//! Time limits and retries are those of your connection. All methods may be dropped at any time; the access may then still happen.

mod access;
mod error;
mod keys;
mod script;

pub use self::{
    access::RedisFence,
    error::KeyError,
    keys::fence_key,
    script::{FencedScript, LUA},
};
