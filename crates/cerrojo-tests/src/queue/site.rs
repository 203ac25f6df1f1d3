//! How the tests of a queue reach a store and look into it.

use std::time::Duration;

use cerrojo::{
    Guard, Locker, Token,
    spi::{Backend, Lease},
};

use crate::{
    test::Outcome,
    time::{ttl, until},
    waiter::Waiter,
};

/// The TTL of a lock that was handed to a waiter, until the waiter confirms it.
pub const PROVISIONAL: Duration = Duration::from_secs(2);
/// The longest interval between a waiter's polls.
pub const TICK: Duration = Duration::from_secs(3);
/// The time that a busy machine may add to a delay. With it, a delay is still far below most TTLs.
pub const SLACK: Duration = Duration::from_secs(3);

/// A store that one test has for itself. "The lock" is [`NAME`](crate::waiter::NAME).
pub trait QueueSite {
    type Token: Token;
    type Backend: Backend<Lease: Lease<Token = Self::Token>>;

    /// The fencing token, or 0 if the store has none.
    fn token_of(guard: &Guard<Self::Token>) -> u64;
    /// The server's port.
    fn port(&self) -> u16;
    /// The store's URL through a proxy on this port.
    fn url_at(&self, port: u16, options: &str) -> String;
    /// A locker with connections of its own.
    async fn locks(&self) -> Outcome<Locker<Self::Backend>>;
    /// A locker that gets its notifications through this port.
    async fn locks_that_listen_at(&self, port: u16) -> Outcome<Locker<Self::Backend>>;
    /// The lock's owner according to the server, as all 32 digits.
    async fn owner(&self) -> Outcome<Option<String>>;
    /// How much longer the lock is held by the server's clock, rounded up.
    async fn kept(&self) -> Outcome<Duration>;
    /// The length of the lock's queue.
    async fn waiting(&self) -> Outcome<i64>;
    /// Whether all waiters listen and poll only at each tick, and the first one will not do so for the next two seconds.
    async fn is_at_rest(&self) -> Outcome<bool>;
    /// Frees the lock without a notification.
    async fn free_by_hand(&self) -> Outcome;
    /// Holds the lock without a keeper, like a process that was killed.
    async fn hold_silently(&self, millis: u64) -> Outcome;

    fn url(&self, options: &str) -> String {
        self.url_at(self.port(), options)
    }

    async fn lockers(&self, count: usize) -> Outcome<Vec<Locker<Self::Backend>>> {
        let mut lockers = Vec::new();
        for _ in 0..count {
            lockers.push(self.locks().await?);
        }
        Ok(lockers)
    }

    async fn until_waiting(&self, count: i64) -> Outcome {
        let what = format!("{count} in the queue");
        until(&what, async || Ok(self.waiting().await? == count)).await
    }

    async fn until_at_rest(&self) -> Outcome {
        until("a queue at rest", async || self.is_at_rest().await).await
    }
}

/// A waiter for each locker, in this order.
pub async fn queued<S: QueueSite>(
    site: &S,
    lockers: &[Locker<S::Backend>],
    ttl_ms: u64,
) -> Outcome<Vec<Waiter<S::Token>>> {
    let mut waiters = Vec::new();
    for (count, locks) in (1..).zip(lockers) {
        waiters.push(Waiter::start(locks, ttl(ttl_ms)));
        site.until_waiting(count).await?;
    }
    Ok(waiters)
}
