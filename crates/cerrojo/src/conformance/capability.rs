//! Capabilities that only some backends have.

use std::fmt;

use crate::Ttl;

/// Something that not every backend can do. A case that needs it is left out for those that cannot.
#[non_exhaustive]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Capability {
    /// Every grant carries a number greater than all before it.
    Fenced,
    /// Waiters of several connections are served in the order in which they came.
    Fifo,
    /// Several processes reach the same store.
    Processes,
    /// The harness can cut the store off.
    Sever,
    /// A lease is passed on before its TTL ends once its processes are proved to be gone.
    ProofOfDeath,
    /// A refusal says who holds the lock, with process id and label.
    NamesHolder,
    /// A lease never ends earlier than promised. A renewal does not shorten it. After a loss, its holder releases it
    /// only if no other process has renewed it since.
    PromisesStand,
    /// The leases that a runtime leaves when it ends are given back from another one:
    /// [`Backend::anew`](crate::spi::Backend::anew) returns a backend.
    OutlivesRuntime,
    /// The store keeps a queue, which [`Inspect::waiters`](crate::spi::Inspect::waiters) lists.
    ListsWaiters,
    /// Readers hold a name together, and an exclusive hold can downgrade.
    Readers,
    /// A name has N permits.
    Permits,
    /// A release wakes the waiters of other connections. They need not poll.
    Push,
    /// The store tells why a request waits. It keeps an [`Activity`](crate::Activity), and a renewal reports a downgrade. If it
    /// lists waiters, it tells how long they have waited, and can [remove one](crate::spi::Inspect::break_waiter).
    Explains,
}

impl Capability {
    /// The name in the printed table.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Fenced => "fenced",
            Self::Fifo => "fifo",
            Self::Processes => "processes",
            Self::Sever => "sever",
            Self::ProofOfDeath => "proof-of-death",
            Self::NamesHolder => "names-holder",
            Self::PromisesStand => "promises-stand",
            Self::OutlivesRuntime => "outlives-runtime",
            Self::ListsWaiters => "lists-waiters",
            Self::Readers => "readers",
            Self::Permits => "permits",
            Self::Push => "push",
            Self::Explains => "explains",
        }
    }
}

impl fmt::Display for Capability {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.as_str())
    }
}

/// The capabilities and bounds of one backend.
#[derive(Clone, Debug)]
pub struct Capabilities {
    has: Vec<Capability>,
    pub(crate) ttl_min: Ttl,
    pub(crate) ttl_max: Ttl,
    pub(crate) descriptors_max: usize,
    pub(crate) releases_max: usize,
}

impl Capabilities {
    /// No optional capability, all TTLs, and no extra file descriptors for more locks.
    #[must_use]
    pub fn none() -> Self {
        Self {
            has: Vec::new(),
            ttl_min: Ttl::MIN,
            ttl_max: Ttl::MAX,
            descriptors_max: 0,
            releases_max: usize::MAX,
        }
    }

    /// Adds a capability.
    #[must_use]
    pub fn with(mut self, capability: Capability) -> Self {
        self.has.push(capability);
        self
    }

    /// The TTLs that the store grants.
    #[must_use]
    pub fn with_ttls(mut self, min: Ttl, max: Ttl) -> Self {
        (self.ttl_min, self.ttl_max) = (min, max);
        self
    }

    /// How many file descriptors a connection may open beyond those that it has once it has granted one lock,
    /// for any number of locks and waiters.
    #[must_use]
    pub fn with_descriptors_max(mut self, descriptors_max: usize) -> Self {
        self.descriptors_max = descriptors_max;
        self
    }

    /// How many releases the store answers within the time limit of one call. A crowd sends no more at once. Default: any number.
    #[must_use]
    pub fn with_releases_max(mut self, releases_max: usize) -> Self {
        self.releases_max = releases_max;
        self
    }

    /// Whether the backend can do this.
    #[must_use]
    pub fn has(&self, capability: Capability) -> bool {
        self.has.contains(&capability)
    }
}
