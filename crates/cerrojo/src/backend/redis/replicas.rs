//! Grants that count only once replicas have them.
//!
//! WAIT covers the earlier writes of its connection, and blocks that connection. So these grants have a few connections
//! of their own.

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use redis::{Cmd, Value};
use tokio::sync::Mutex;

use super::{
    dial::Dial,
    error::{CallError, RedisError},
    handshake::Handshake,
    link::Link,
    script::Script,
};
use crate::clock::{self, Instant};

/// How many such connections there are.
const CONNECTIONS: usize = 4;

#[derive(Debug)]
pub(super) struct Replicas {
    wanted: usize,
    limit: Duration,
    links: [Mutex<Arc<Link>>; CONNECTIONS],
    next: AtomicUsize,
}

impl Replicas {
    pub(super) fn new(dial: &Dial, wanted: usize, limit: Duration) -> Self {
        let link = |_| Mutex::new(Link::new(dial.clone(), Handshake::default(), limit));
        Self { wanted, limit, links: std::array::from_fn(link), next: AtomicUsize::default() }
    }

    /// Runs the script. If the answer is a grant, waits until enough replicas have it.
    ///
    /// After an error the owner may hold the lock, and must release it. Sets `deadline` to that of the request.
    pub(super) async fn run(
        &self,
        script: &Script,
        call: impl Fn() -> Cmd,
        is_grant: impl Fn(&Value) -> bool,
        deadline: &mut Instant,
    ) -> Result<Value, RedisError> {
        let next = self.next.fetch_add(1, Ordering::Relaxed) % CONNECTIONS;
        let link = self.links.iter().cycle().nth(next).ok_or(RedisError::Busy(self.limit))?;
        let locked = clock::within(self.limit, link.lock()).await;
        let link = locked.map_err(|_| RedisError::Busy(self.limit))?;
        let exchange = link.exchange(self.limit).await?;
        *deadline = exchange.deadline();
        let answer = exchange.run_in_time(script, call).await?;
        drop(exchange);
        if is_grant(&answer) {
            self.wait(&link).await?;
        }
        Ok(answer)
    }

    /// The server gives up a little before we do.
    async fn wait(&self, link: &Arc<Link>) -> Result<(), RedisError> {
        let wait_max = u64::try_from((self.limit / 2).as_millis()).unwrap_or(u64::MAX);
        let mut wait = redis::cmd("WAIT");
        wait.arg(self.wanted).arg(wait_max);
        match link.ask(&wait).await.map_err(|error| RedisError::WaitFailed(Box::new(error)))? {
            Value::Int(held) if usize::try_from(held).is_ok_and(|held| held >= self.wanted) => {
                Ok(())
            }
            Value::Int(held) => Err(RedisError::Replicas { held, wanted: self.wanted }),
            other => Err(CallError::Answer(format!("{other:?}")).into()),
        }
    }
}
