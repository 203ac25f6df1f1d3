//! How the tests start a store, reach it and look into it.

use std::{io, time::Duration};

use cerrojo::{
    Claim, FencingToken, Locker, Result, Ttl,
    spi::{Backend, Lease},
};

use crate::{faults::Breakable, test::Outcome};

/// A backend with fencing tokens.
pub trait Fenced: Backend<Lease: Lease<Token = FencingToken>> + Clone {}

impl<B: Backend<Lease: Lease<Token = FencingToken>> + Clone> Fenced for B {}

/// A consensus store under test.
pub trait Store: Sized + 'static {
    type Backend: Fenced;
    type Server: Breakable + Send + Sync;
    type Cluster: Send + Sync;
    /// The handle for guarded writes: `HeldKey` or `HeldNode`.
    type Held;

    /// The shortest session.
    const SHORTEST: Duration;
    /// How late the servers may notice that a session has ended.
    const GRAIN: Duration;
    /// The connections of one locker whose locks have one TTL.
    const CONNECTIONS_MAX: u64;
    /// The round trips from [`Self::connect_for`] to the first grant.
    const COLD_START: u32;
    /// The options with which a waiter keeps the session for its grant.
    const READY_WAITERS: &str;

    fn start_server() -> io::Result<Self::Server>;
    fn start_cluster() -> io::Result<Self::Cluster>;
    fn nodes(cluster: &Self::Cluster) -> &[Self::Server];
    /// The leader's index among the nodes.
    fn leader(cluster: &Self::Cluster) -> io::Result<usize>;
    /// Brings back one of several servers that were frozen together.
    fn wake(server: &Self::Server) -> io::Result<()>;
    fn url(addresses: &str, root: &str, options: &str) -> String;
    async fn connect(url: &str) -> Result<Self::Backend>;
    /// Waits until all three servers serve.
    async fn until_complete(servers: &Servers<Self>) -> Outcome;
    /// All entries below the root, in the order of their arrival for each lock.
    fn entries(servers: &Servers<Self>, root: &str) -> Outcome<Vec<Entry>>;
    /// Ends a session from outside.
    fn end_session(servers: &Servers<Self>, session: u64) -> Outcome;
    /// Counts the sessions of all clients.
    fn sessions(servers: &Servers<Self>) -> Outcome<usize>;
    /// Counts the watches of all clients.
    fn watches(servers: &Servers<Self>) -> Outcome<usize>;
    async fn held(store: &Self::Backend, claim: Claim) -> Result<Self::Held>;
    /// A guarded write, which makes a key or node of this name below the root.
    async fn write(held: &Self::Held, root: &str, name: &str) -> Result<()>;
    async fn is_written(servers: &Servers<Self>, root: &str, name: &str) -> Outcome<bool>;
    /// Replaces the note in the first entry of the lock, as another program would.
    async fn replace_first_note(servers: &Servers<Self>, root: &str, note: &str) -> Outcome;

    /// Connects for a first lock with this TTL.
    async fn connect_for(url: &str, _: Ttl) -> Result<Self::Backend> {
        Self::connect(url).await
    }

    /// A locker with sessions of its own.
    async fn open(url: &str) -> Result<Locker<Self::Backend>> {
        Self::connect(url).await.map(Locker::new)
    }
}

/// A holder or a waiter in the queue of a lock.
#[derive(Clone, Debug)]
pub struct Entry {
    /// The lock's name as the store spells it.
    pub name: String,
    pub session: u64,
}

/// One server, or three that agree.
pub enum Servers<S: Store> {
    One(S::Server),
    Three(Box<S::Cluster>),
}

impl<S: Store> Servers<S> {
    pub fn nodes(&self) -> &[S::Server] {
        match self {
            Self::One(server) => std::slice::from_ref(server),
            Self::Three(cluster) => S::nodes(cluster),
        }
    }

    pub fn cluster(&self) -> &S::Cluster {
        match self {
            Self::One(_) => panic!("there is one server only"),
            Self::Three(cluster) => cluster,
        }
    }
}
