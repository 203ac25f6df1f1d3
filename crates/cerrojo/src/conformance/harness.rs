//! What a backend gives the suite: a way to create stores and to connect to them, and the list of its capabilities.

use std::{any::Any, fmt, future::Future};

use crate::{
    Erased, Result, Ttl,
    spi::{Backend, Lease},
};

/// One set-up of one backend: how to make stores for the suite.
pub trait Harness: Clone + Send + Sync + 'static {
    /// The backend under test.
    type Backend: Backend;
    /// One store.
    type Instance: Instance<Backend = Self::Backend>;

    /// The set-up's name, the first half of its tests' names: `memory`, `local`.
    fn name(&self) -> String;

    /// What the backend can do; the cases that need more are left out.
    fn capabilities(&self) -> Capabilities;

    /// A store that is empty and that nobody else uses. It is removed when the instance is dropped.
    ///
    /// # Errors
    ///
    /// When the store cannot be made: the test fails.
    ///
    /// # Cancel safety
    ///
    /// The suite never drops this future before it completes.
    fn fresh(&self) -> impl Future<Output = Result<Self::Instance>> + Send;

    /// Opens the store that [`Instance::url`] named in another process.
    ///
    /// # Errors
    ///
    /// When the store cannot be opened, or never can from another process.
    ///
    /// # Cancel safety
    ///
    /// The suite never drops this future before it completes.
    fn open(&self, url: &str) -> impl Future<Output = Result<Self::Backend>> + Send;
}

/// One store that the suite uses alone.
pub trait Instance: Send + Sync + 'static {
    /// The backend under test.
    type Backend: Backend;

    /// Another backend value on this store, as independent as one in another process.
    ///
    /// # Errors
    ///
    /// When the store cannot be reached: the test fails.
    ///
    /// # Cancel safety
    ///
    /// The suite never drops this future before it completes.
    fn connect(&self) -> impl Future<Output = Result<Self::Backend>> + Send;

    /// The text by which [`Harness::open`] finds this store from another process.
    ///
    /// Return `None` if the store lives inside one process, and do not declare [`Capability::Processes`].
    fn url(&self) -> Option<String> {
        None
    }

    /// Cuts the store off until the returned value is dropped. No call is answered meanwhile.
    ///
    /// Return `None` if that is impossible, and do not declare [`Capability::Sever`].
    fn sever(&self) -> Option<Severed> {
        None
    }
}

/// While this value lives, the store answers no call.
#[must_use = "the store answers again when this is dropped"]
pub struct Severed(#[expect(dead_code, reason = "kept for its drop")] Box<dyn Any + Send>);

impl Severed {
    /// Takes a value whose drop makes the store reachable again.
    pub fn new(healed_by_drop: impl Send + 'static) -> Self {
        Self(Box::new(healed_by_drop))
    }
}

impl fmt::Debug for Severed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Severed")
    }
}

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
    /// The store keeps the [records of jobs](crate::spi#jobs).
    Jobs,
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
            Self::Jobs => "jobs",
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

    /// How many releases the store answers within the time limit of one call. No case sends more at once. Default: any number.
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

/// Wraps a harness, so that the suite tests its backend through [`Erased`], as a user gets it from a URL.
#[derive(Clone, Debug)]
pub struct ErasedTwin<T>(
    /// The wrapped harness or instance.
    pub T,
);

type TokenOf<B> = <<B as Backend>::Lease as Lease>::Token;

impl<H: Harness> Harness for ErasedTwin<H> {
    type Backend = Erased<TokenOf<H::Backend>>;
    type Instance = ErasedTwin<H::Instance>;

    fn name(&self) -> String {
        format!("{}-erased", self.0.name())
    }

    fn capabilities(&self) -> Capabilities {
        self.0.capabilities()
    }

    async fn fresh(&self) -> Result<Self::Instance> {
        self.0.fresh().await.map(ErasedTwin)
    }

    async fn open(&self, url: &str) -> Result<Self::Backend> {
        self.0.open(url).await.map(Erased::new)
    }
}

impl<I: Instance> Instance for ErasedTwin<I> {
    type Backend = Erased<TokenOf<I::Backend>>;

    async fn connect(&self) -> Result<Self::Backend> {
        self.0.connect().await.map(Erased::new)
    }

    fn url(&self) -> Option<String> {
        self.0.url()
    }

    fn sever(&self) -> Option<Severed> {
        self.0.sever()
    }
}
