//! Tasks that wait for a lock in a store on a server, each with a locker of its own.

use std::time::Duration;

use cerrojo::{
    Guard, Instant, Locker, Token, Ttl,
    spi::{Backend, Lease},
};
use tokio::task::{JoinHandle, JoinSet};

use crate::{
    test::Outcome,
    time::{LONG, soon},
};

/// The lock of most tests.
pub const NAME: &str = "a";

/// A guard, and when its waiter got it.
pub type Entered<T> = (Guard<T>, Instant);

/// A task that waits for [`NAME`].
pub struct Waiter<T: Token>(JoinHandle<cerrojo::Result<Entered<T>>>);

impl<T: Token> Waiter<T> {
    pub fn start(locks: &Locker<impl Backend<Lease: Lease<Token = T>>>, ttl: Ttl) -> Self {
        let locks = locks.clone();
        Self(tokio::spawn(async move {
            let guard = locks.acquire(NAME).ttl(ttl).wait(LONG * 2).await?;
            Ok((guard, Instant::now()))
        }))
    }

    /// Waits for the guard, for [`LONG`] at most.
    pub async fn entered(self) -> Outcome<Entered<T>> {
        Ok(soon("a waiter", self.0).await???)
    }

    /// Waits for the guard, and also returns the time from `start` to the grant.
    pub async fn entered_after(self, start: Instant) -> Outcome<(Guard<T>, Duration)> {
        let (guard, entered) = self.entered().await?;
        Ok((guard, entered.since(start)))
    }

    pub fn is_waiting(&self) -> bool {
        !self.0.is_finished()
    }

    /// Cancels the wait, and drops the guard if there is one.
    pub fn abort(self) {
        self.0.abort();
    }
}

/// Lets all waiters acquire and release, in any order.
pub async fn all_enter(waiters: Vec<Waiter<impl Token>>) -> Outcome {
    let mut entering: JoinSet<Outcome> = JoinSet::new();
    for waiter in waiters {
        entering.spawn(async move { Ok(waiter.entered().await?.0.release().await?) });
    }
    while let Some(entered) = soon("all", entering.join_next()).await? {
        entered??;
    }
    Ok(())
}
