//! Counts what clients use, and refuses what is past a limit.

use std::{
    collections::HashMap,
    num::NonZeroU32,
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering},
    },
};

use governor::{DefaultDirectRateLimiter, Quota, RateLimiter};

use crate::{meters, mutex::Mutex, protocol::Problem, settings::Limits};

/// How many more requests may be open if they keep or end a lease. Others get a part of that.
pub(crate) const RESERVE: u32 = 4_096;
/// A quarter of the connections is kept for requests that do not last, but no more than this.
const RESERVED_CONNECTIONS_MAX: u32 = 1_024;

/// What a request is for. Each purpose has its own rate, and none can crowd out those before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// To keep or end a lease.
    Keeping,
    /// What an operator needs to see.
    Looking,
    /// To get a lock, or events. Only one that goes on with a wait or a lease may use the reserve.
    Asking,
}

/// How many of something are in use.
#[derive(Debug, Default)]
pub(crate) struct Count(Arc<AtomicU32>);

/// One of a [`Count`], until it is dropped.
#[derive(Debug)]
pub(crate) struct Counted(Arc<AtomicU32>);

impl Count {
    pub(crate) fn get(&self) -> u32 {
        self.0.load(Ordering::Relaxed)
    }

    /// `None`: `max` are in use.
    pub(crate) fn take(&self, max: u32) -> Option<Counted> {
        let one_more = |count| (count < max).then(|| count + 1);
        self.0.try_update(Ordering::Relaxed, Ordering::Relaxed, one_more).ok()?;
        Some(Counted(Arc::clone(&self.0)))
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

/// What one client uses.
#[derive(Debug)]
pub(crate) struct Usage {
    keeping_rate: DefaultDirectRateLimiter,
    looking_rate: DefaultDirectRateLimiter,
    asking_rate: DefaultDirectRateLimiter,
    waits: Count,
    locks: Count,
}

impl Usage {
    /// Counts a wait without checking the limit, because it replaces another wait at once.
    pub(crate) fn replacing_wait(&self) -> Option<Counted> {
        self.waits.take(u32::MAX)
    }
}

/// Room for one lock of a client.
#[derive(Debug)]
pub(crate) struct LockRoom {
    _of_client: Counted,
    _of_all: Counted,
}

/// A limit that is reached.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Reached {
    label: &'static str,
    what: &'static str,
    option: &'static str,
    max: NonZeroU32,
}

impl From<Reached> for Problem {
    fn from(Reached { label, what, option, max }: Reached) -> Self {
        meters::refused(label);
        Self::limit(format!("too many {what}: the limit is {max} (the server's {option})"))
    }
}

/// What all clients use.
#[derive(Debug)]
pub(crate) struct Limiter {
    pub(crate) limits: Limits,
    pub(crate) connections: Count,
    pub(crate) requests: Count,
    locks: Count,
    clients: Mutex<HashMap<Arc<str>, Known>>,
}

#[derive(Debug)]
struct Known {
    usage: Arc<Usage>,
    /// Whether the client has sent a request since the last sweep.
    was_used: bool,
}

impl Limiter {
    pub(crate) fn new(limits: Limits) -> Self {
        let (connections, requests, locks) = Default::default();
        Self { limits, connections, requests, locks, clients: Mutex::default() }
    }

    pub(crate) fn usage(&self, client: &Arc<str>) -> Arc<Usage> {
        let rate = || RateLimiter::direct(Quota::per_second(self.limits.client_rate_max));
        let new = || {
            let (waits, locks) = Default::default();
            let (keeping_rate, looking_rate, asking_rate) = (rate(), rate(), rate());
            let usage = Usage { keeping_rate, looking_rate, asking_rate, waits, locks };
            Known { usage: Arc::new(usage), was_used: true }
        };
        let mut clients = self.clients.lock();
        let Known { usage, was_used } = clients.entry(Arc::clone(client)).or_insert_with(new);
        *was_used = true;
        Arc::clone(usage)
    }

    /// Forgets the clients that use nothing. With a second between sweeps, their rate is whole again.
    pub(crate) fn sweep(&self) {
        self.clients.lock().retain(|_, Known { usage, was_used }| {
            std::mem::take(was_used) || Arc::strong_count(usage) > 1 || usage.locks.get() > 0
        });
    }

    pub(crate) fn request(&self, usage: &Usage, purpose: Purpose) -> Result<Counted, Reached> {
        let (rate, reserve) = match purpose {
            Purpose::Keeping => (&usage.keeping_rate, RESERVE),
            Purpose::Looking => (&usage.looking_rate, RESERVE / 2),
            Purpose::Asking => (&usage.asking_rate, RESERVE / 4),
        };
        rate.check().map_err(|_| Reached {
            label: "rate",
            what: "requests of this client in a second",
            option: "--client-rate-max",
            max: self.limits.client_rate_max,
        })?;
        let max = self.limits.requests_max.get().saturating_add(reserve);
        self.requests.take(max).ok_or(self.too_many_requests())
    }

    /// Refuses a request that has got in only by the reserve.
    pub(crate) fn check_requests(&self) -> Result<(), Reached> {
        match self.requests.get() > self.limits.requests_max.get() {
            true => Err(self.too_many_requests()),
            false => Ok(()),
        }
    }

    fn too_many_requests(&self) -> Reached {
        let max = self.limits.requests_max;
        Reached { label: "requests", what: "open requests", option: "--requests-max", max }
    }

    /// Counts a new connection, and says whether it is one of the reserve. `None`: there is no room at all.
    pub(crate) fn connection(&self) -> Option<(Counted, bool)> {
        let max = self.limits.connections_max.get();
        let counted = self.connections.take(max)?;
        Some((counted, self.connections.get() > max - self.reserved_connections()))
    }

    pub(crate) fn is_half_of_reserve_used(&self) -> bool {
        let max = self.limits.connections_max.get();
        self.connections.get() > max - self.reserved_connections().div_ceil(2)
    }

    /// Whether the open requests need reserved connections. A request's own connection does not show this, because a proxy gives
    /// a free connection to any client.
    pub(crate) fn do_requests_use_reserve(&self) -> bool {
        let unreserved = self.limits.connections_max.get() - self.reserved_connections();
        // With HTTP/2, many requests share a connection.
        self.requests.get().min(self.connections.get()) > unreserved
    }

    fn reserved_connections(&self) -> u32 {
        (self.limits.connections_max.get() / 4).min(RESERVED_CONNECTIONS_MAX)
    }

    pub(crate) fn too_few_connections(&self) -> Reached {
        let what = "connections for one more that stays open";
        let max = self.limits.connections_max;
        Reached { label: "connections", what, option: "--connections-max", max }
    }

    pub(crate) fn wait(&self, usage: &Usage) -> Result<Counted, Reached> {
        let (what, max) = ("waiting requests of this client", self.limits.client_waits_max);
        let reached = Reached { label: "waits", what, option: "--client-waits-max", max };
        usage.waits.take(max.get()).ok_or(reached)
    }

    pub(crate) fn lock(&self, usage: &Usage) -> Result<LockRoom, Reached> {
        let (what, max) = ("locks of this client", self.limits.client_locks_max);
        let reached = Reached { label: "client_locks", what, option: "--client-locks-max", max };
        let of_client = usage.locks.take(max.get()).ok_or(reached)?;
        let max = self.limits.locks_max;
        let reached = Reached { label: "locks", what: "locks", option: "--locks-max", max };
        let of_all = self.locks.take(max.get()).ok_or(reached)?;
        Ok(LockRoom { _of_client: of_client, _of_all: of_all })
    }
}
