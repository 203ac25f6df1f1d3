//! Heartbeats for a lease, also through `etcd grpc-proxy`.
//!
//! The proxy does not forward heartbeats. While a client's stream is open, it sends its own every half second, and
//! gives the client the next answer. That answer may belong to an earlier stream.

use std::{
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

use super::{
    error::{CallError, EtcdError},
    link::Link,
    wire::{LeaseKeepAliveRequest, LeaseKeepAliveResponse, LeaseTimeToLiveRequest},
};
use crate::{Ttl, clock::Instant};

/// The interval of a proxy's heartbeats, until the first is answered.
const ROUND: Duration = Duration::from_millis(500);

/// Sends the heartbeats of one lease.
#[derive(Debug)]
pub(super) struct Heartbeat {
    lease: i64,
    ttl: Ttl,
    /// Whether a proxy is known to be in between.
    is_proxied: AtomicBool,
    /// Whether a proxy may yet get an answer that is to an earlier call.
    may_be_stale: AtomicBool,
}

/// The result of a heartbeat.
pub(super) struct Confirmed {
    /// From when the TTL counts, or earlier.
    pub(super) since: Instant,
    /// The Raft term of the answer.
    pub(super) term: u64,
}

impl Heartbeat {
    pub(super) fn new(lease: i64, ttl: Ttl) -> Self {
        Self { lease, ttl, is_proxied: AtomicBool::default(), may_be_stale: AtomicBool::default() }
    }

    pub(super) async fn send(&self, link: &Link) -> Result<Confirmed, EtcdError> {
        if !self.is_proxied.load(Ordering::Acquire) {
            let sent = Instant::now();
            match link.ask(LeaseKeepAliveRequest { id: self.lease }).await {
                Err(error) if error.is_from_proxy() => {
                    self.is_proxied.store(true, Ordering::Release);
                }
                confirmed => return self.confirmed(sent, confirmed?),
            }
        }
        self.send_by_proxy(link).await
    }

    async fn send_by_proxy(&self, link: &Link) -> Result<Confirmed, EtcdError> {
        let (sent, may_be_stale) = (Instant::now(), self.may_be_stale.swap(true, Ordering::AcqRel));
        let confirmed = link.ask_streaming(LeaseKeepAliveRequest { id: self.lease }, ROUND).await?;
        self.may_be_stale.store(Instant::now().since(sent) >= ROUND, Ordering::Release);
        if !may_be_stale || confirmed.ttl <= 0 {
            return self.confirmed(sent, confirmed);
        }
        let asked = Instant::now();
        let ttl = link.ask(LeaseTimeToLiveRequest { id: self.lease }).await?.ttl;
        self.confirmed(asked, LeaseKeepAliveResponse { ttl, ..confirmed })
    }

    /// Reads the answer to a request that was sent at `asked`.
    fn confirmed(
        &self,
        asked: Instant,
        answer: LeaseKeepAliveResponse,
    ) -> Result<Confirmed, EtcdError> {
        let left = u64::try_from(answer.ttl).ok().filter(|left| *left > 0);
        let left = left.map(Duration::from_secs).ok_or(CallError::SessionEnded)?;
        let since = asked - self.ttl.get().saturating_sub(left);
        Ok(Confirmed { since, term: answer.header.unwrap_or_default().raft_term })
    }
}
