//! ZooKeeper as a store of sessions and entries.

use std::{future::Future, sync::Arc, time::Duration};

use tokio::sync::Mutex;

use super::{
    config::{Builder, Config},
    connection::{Connection, SharedConnection, until_ended},
    dial::Dial,
    error::{CallError, ZkError},
    lock_nodes::LockNode,
    notes,
    session::ZooKeeperSession,
    tree::Tree,
};
use crate::{
    Activity, LockName, OwnerId, Result, Share, StoreId, Ttl,
    clock::Instant,
    net::error::StoreError,
    sessions::{Removal, SessionEnd, SessionRuntime, SessionStore, Sessions, Sharing, WAITER_TTL},
    spi::terms::lost_unless,
};

/// Locks in ZooKeeper. Clones share their sessions.
pub type ZooKeeper = Sessions<ZooKeeperStore>;

/// The most bytes that an entry's name takes in a transaction, including its length field.
const ENTRY_MAX: usize = 112;
/// How often a step is tried, without a pause, while other clients keep changing its nodes.
const TRIES_MAX: usize = 5;

/// The session store behind [`ZooKeeper`].
#[derive(Debug)]
pub struct ZooKeeperStore {
    dial: Dial,
    pub(super) tree: Arc<Tree>,
    id: StoreId,
    /// The session for listing, breaking and pruning. Waiters use it too, unless each lock has its own session. It is
    /// replaced when it ends.
    own: Mutex<Option<OwnSession>>,
    sharing: Sharing,
}

#[derive(Debug)]
struct OwnSession {
    shared: SharedConnection,
    /// False for a first session with a lock's TTL, which is too long to wait in.
    suits_waiters: bool,
}

impl ZooKeeper {
    /// Connects to the servers that a URL names.
    ///
    /// `zookeeper://[user:password@]host[:port][,host[:port]...][/path/of/the/locks]`, or `zookeepers://...` with TLS,
    /// each with options after a question mark, which [`ZooKeeper::builder`] has too: `format`, `acl`,
    /// `sessions=per-lock`, `call_limit_ms`; with TLS `ca`, `cert`, `key`. Percent-encode the characters that are
    /// reserved in URLs.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Invalid`](crate::ErrorKind::Invalid) for a permanent error: a wrong URL, a user without the needed
    /// permissions, or a process that was forked after its parent had connected.
    /// [`ErrorKind::Unavailable`](crate::ErrorKind::Unavailable) when no server can be reached now, or there is no majority
    /// of them.
    ///
    /// # Cancel safety
    ///
    /// May be dropped at any time.
    pub async fn connect(url: &str) -> Result<Self> {
        Self::builder(url).connect().await
    }

    /// For settings beyond the URL.
    #[must_use]
    pub fn builder(url: &str) -> Builder {
        Builder::new(url)
    }

    async fn open(config: Config) -> Result<Self> {
        let sharing = config.sharing;
        let dial = Dial::new(&config).map_err(ZkError::plain)?;
        let tree = Arc::new(Tree::new(&config).map_err(ZkError::plain)?);
        // A waiter with a shorter TTL stays in that session, and would not leave a connection free: see `beside_own`.
        let first_ttl =
            config.first_ttl.filter(|ttl| sharing == Sharing::PerTtl && ttl.get() >= WAITER_TTL);
        let (timeout, begun) = (first_ttl.map_or(WAITER_TTL, Ttl::get), Instant::now());
        let opened = ZooKeeperStore::open(dial, Arc::clone(&tree), sharing, timeout).await;
        let (store, first) = opened.map_err(|error| tree.error(error))?;
        // If the servers have granted less, the first acquisition reports that.
        let session = first_ttl.and_then(|ttl| Some((ttl, store.session_on(first, ttl).ok()?)));
        let locks = Self::new(store, sharing);
        if let Some((ttl, session)) = session {
            locks.add_session(ttl, session, begun);
        }
        Ok(locks)
    }
}

impl Builder {
    /// Connects, and creates the root node if needed.
    ///
    /// # Errors
    ///
    /// As [`ZooKeeper::connect`].
    ///
    /// # Cancel safety
    ///
    /// May be dropped at any time.
    pub async fn connect(self) -> Result<ZooKeeper> {
        ZooKeeper::open(self.0.map_err(|why| ZkError::from(CallError::Config(why)).plain())?).await
    }
}

fn shared(connection: Connection) -> (SharedConnection, Connection) {
    (SharedConnection::new(connection.clone()), connection)
}

async fn id_at(connection: &Connection, tree: &Tree) -> Result<Option<StoreId>, ZkError> {
    let Some((content, _)) = connection.read(&tree.store()).await? else { return Ok(None) };
    let id = std::str::from_utf8(&content).ok().and_then(|text| text.parse().ok());
    id.map(Some).ok_or_else(|| {
        CallError::Answer(format!("{} does not contain a store id", tree.store())).into()
    })
}

/// Reads or creates the store's id. This also tests the login, which servers check only when a node is accessed.
async fn id_or_new(connection: &Connection, tree: &Tree) -> Result<StoreId, ZkError> {
    for _ in 0..TRIES_MAX {
        if let Some(id) = id_at(connection, tree).await? {
            return Ok(id);
        }
        let id = StoreId::random().to_string();
        if !connection.create(tree, &tree.store(), id.as_bytes()).await? {
            connection.create_all(tree, &tree.root).await?;
        }
    }
    Err(CallError::Answer(format!("{} keeps being deleted", tree.store())).into())
}

impl ZooKeeperStore {
    /// Also returns its own session, which has this timeout.
    async fn open(
        dial: Dial,
        tree: Arc<Tree>,
        sharing: Sharing,
        timeout: Duration,
    ) -> Result<(Self, (SharedConnection, Connection)), ZkError> {
        let (shared, connection) = shared(dial.open_first(timeout).await?);
        let id = id_or_new(&connection, &tree).await?;
        let own = OwnSession { shared: shared.clone(), suits_waiters: timeout == WAITER_TTL };
        Ok((Self { dial, tree, id, own: Mutex::new(Some(own)), sharing }, (shared, connection)))
    }

    /// A new session, if the same store is still behind it. The servers have agreed on the session, so the one that serves it knows all that was
    /// there before.
    async fn connection(&self, timeout: Duration, end: SessionEnd) -> Result<Connection, ZkError> {
        let connection = self.dial.open(timeout, end).await?;
        match id_at(&connection, &self.tree).await? {
            Some(id) if id == self.id => Ok(connection),
            _ => Err(ZkError::AnotherStore(self.tree.root.clone())),
        }
    }

    async fn session(&self, ttl: Ttl, end: SessionEnd) -> Result<ZooKeeperSession, ZkError> {
        let is_own =
            (ttl.get(), end, self.sharing) == (WAITER_TTL, SessionEnd::Closed, Sharing::PerTtl);
        let (shared, connection) = match is_own {
            true => self.for_waiters().await?,
            false => shared(self.beside_own(ttl.get(), end).await?),
        };
        if is_own {
            // The caller relies on a whole TTL from now.
            connection.beat(&self.tree).await?;
        }
        self.session_on((shared, connection), ttl)
    }

    fn session_on(
        &self,
        (shared, connection): (SharedConnection, Connection),
        ttl: Ttl,
    ) -> Result<ZooKeeperSession, ZkError> {
        let (asked, granted) = (ttl.get(), connection.timeout());
        let ttl = Ttl::try_from(granted).ok().filter(|granted| *granted >= ttl);
        let ttl = ttl.ok_or(ZkError::TtlTooLong { asked, granted })?;
        ZooKeeperSession::new(shared, ttl, Arc::clone(&self.tree), &self.dial.runtime)
    }

    /// A new session for locks. The servers admit few connections from one machine, and all its processes compete for them.
    ///
    /// A process needs its own session and this one at the same time to join a queue, and closes one of them while it
    /// waits. So the waiters always leave one connection free for the next holder. A process that is refused closes its
    /// own session too, or all would hold one connection and wait for a second. A free lock can still take the last connection, in a
    /// first session with its TTL.
    async fn beside_own(&self, timeout: Duration, end: SessionEnd) -> Result<Connection, ZkError> {
        if end == SessionEnd::Closed {
            self.own().await?;
        }
        let opened = self.connection(timeout, end).await;
        if matches!(opened, Err(ZkError::TooMany)) {
            drop(self.own.lock().await.take_if(|own| own.shared.is_unused()));
        }
        opened
    }

    /// The store's own session, or a new one if that is already in use, and so full.
    async fn for_waiters(&self) -> Result<(SharedConnection, Connection), ZkError> {
        drop(self.own.lock().await.take_if(|own| !own.suits_waiters));
        let (own, connection) = self.own().await?;
        match own.is_used_by_others() {
            true => self.connection(WAITER_TTL, SessionEnd::Closed).await.map(shared),
            false => Ok((own, connection)),
        }
    }

    async fn own(&self) -> Result<(SharedConnection, Connection), ZkError> {
        let mut own = self.own.lock().await;
        if let Some(OwnSession { shared, .. }) = &*own
            && let Some(connection) = shared.get().filter(|connection| !connection.has_ended())
        {
            return Ok((shared.clone(), connection));
        }
        let (shared, connection) = shared(self.connection(WAITER_TTL, SessionEnd::Closed).await?);
        *own = Some(OwnSession { shared: shared.clone(), suits_waiters: true });
        Ok((shared, connection))
    }

    pub(super) async fn ask<T, F>(&self, work: impl Fn(Connection) -> F) -> Result<T>
    where
        F: Future<Output = Result<T, ZkError>>,
    {
        self.read(work).await.map_err(|error| self.tree.error(error))
    }

    /// Runs `work` on the store's own session. Retries once on a new session if that has ended.
    pub(super) async fn read<T, F>(&self, work: impl Fn(Connection) -> F) -> Result<T, ZkError>
    where
        F: Future<Output = Result<T, ZkError>>,
    {
        let mut answer = self.ask_once(&work).await;
        if answer.as_ref().is_err_and(ZkError::is_end) {
            answer = self.ask_once(&work).await;
        }
        answer
    }

    /// As [`Self::read`], for a write. If the retry is refused, the first attempt may still have been done.
    pub(super) async fn change<T, F>(&self, work: impl Fn(Connection) -> F) -> Result<T>
    where
        F: Future<Output = Result<T, ZkError>>,
    {
        let answer = match self.ask_once(&work).await {
            Err(end) if end.is_end() => {
                let again = self.ask_once(&work).await;
                again.map_err(|error| if error.is_certain() { end } else { error })
            }
            answer => answer,
        };
        answer.map_err(|error| self.tree.error(error))
    }

    /// Runs `work` on the store's own session, without a retry.
    pub(super) async fn ask_once<T, F>(&self, work: &impl Fn(Connection) -> F) -> Result<T, ZkError>
    where
        F: Future<Output = Result<T, ZkError>>,
    {
        let (_, connection) = self.own().await?;
        let answer = work(connection).await;
        if answer.as_ref().is_err_and(ZkError::is_end) {
            *self.own.lock().await = None;
        }
        answer
    }

    /// Removes the owner's entries in any session, and retries if one moves meanwhile.
    async fn remove_all_of(
        &self,
        connection: &Connection,
        name: &LockName,
        (owner, version): (OwnerId, Option<u64>),
    ) -> Result<Removal, ZkError> {
        let (lock, mut was_there) = (self.tree.lock(name), false);
        for _ in 0..TRIES_MAX {
            let queue = connection.settled_queue(&self.tree, &lock).await?;
            let entries = queue.of_owner(owner);
            let Some(present) = entries.first().map(|entry| super::queue::version_of(entry)) else {
                return Ok(if was_there { Removal::Done } else { Removal::Absent });
            };
            if version.is_some_and(|meant| meant != present) {
                return Ok(Removal::Stays(present));
            }
            let mut has_changed = false;
            for path in entries.iter().map(|entry| format!("{lock}/{entry}")) {
                let removed = match connection.read(&path).await? {
                    Some(seen) => notes::take_away(connection, &path, &seen).await?,
                    None => false,
                };
                (was_there, has_changed) = (was_there || removed, has_changed || !removed);
            }
            if !has_changed {
                return Ok(Removal::Done);
            }
        }
        Err(CallError::KeptMoving(name.clone()).into())
    }
}

impl SessionStore for ZooKeeperStore {
    type Session = ZooKeeperSession;

    fn kind(&self) -> &'static str {
        "zookeeper"
    }

    fn id(&self) -> StoreId {
        self.id
    }

    fn home(&self) -> Option<&SessionRuntime> {
        Some(&self.dial.runtime)
    }

    async fn close(&self) {
        let own = self.own.lock().await.take();
        let Some(connection) = own.and_then(|own| own.shared.into_last()) else { return };
        let states = connection.states();
        drop(connection);
        until_ended(states).await;
    }

    /// Servers write the paths of all nodes that go with a session into one transaction, and cannot read one of more
    /// than `jute.maxbuffer`, a megabyte by default, when they start again.
    fn weight(&self, name: &LockName) -> usize {
        self.tree.lock(name).len() + ENTRY_MAX
    }

    /// Each session needs a connection, and `maxClientCnxns` limits those.
    fn has_few_sessions(&self) -> bool {
        true
    }

    fn reads_without_moving(&self) -> bool {
        true
    }

    fn tries_without_entry(&self) -> bool {
        true
    }

    /// Joining takes two requests, and a try one: see `free_locks.rs`.
    fn prefers_tries(&self, name: &LockName) -> bool {
        self.tree.lock_nodes.guess(&self.tree.lock(name)) != LockNode::Foreign
    }

    fn has_shares(&self) -> bool {
        true
    }

    async fn downgrade(&self, name: &LockName, owner: OwnerId) -> Result<Option<Share>> {
        let (tree, hold) = (&*self.tree, (name, owner));
        self.change(|connection| async move { notes::downgrade(&connection, tree, hold).await })
            .await
    }

    async fn set_activity(
        &self,
        name: &LockName,
        owner: OwnerId,
        activity: Option<&Activity>,
    ) -> Result<()> {
        let (tree, hold) = (&*self.tree, (name, owner));
        let set = |connection| async move {
            notes::set_activity(&connection, tree, hold, activity).await
        };
        lost_unless(self.change(set).await?, name)
    }

    async fn open(&self, ttl: Ttl, end: SessionEnd) -> Result<ZooKeeperSession> {
        self.session(ttl, end).await.map_err(|error| self.tree.error(error))
    }

    async fn remove(&self, name: &LockName, owner: OwnerId) -> Result<bool> {
        let remove = |it| async move { self.remove_all_of(&it, name, (owner, None)).await };
        Ok(self.change(remove).await? == Removal::Done)
    }

    async fn remove_version(
        &self,
        name: &LockName,
        owner: OwnerId,
        version: u64,
    ) -> Result<Option<u64>> {
        let remove =
            |it| async move { self.remove_all_of(&it, name, (owner, Some(version))).await };
        self.change(remove).await?.answer(name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::spi::{Backend, Request};

    fn bytes<'a, F: Future>(_: fn(&'a ZooKeeper, &'a Request) -> F) -> usize {
        size_of::<F>()
    }

    /// A process may have thousands of waiters.
    #[test]
    fn a_waiter_takes_few_kilobytes() {
        let acquire = bytes(<ZooKeeper as Backend>::acquire);
        assert!(acquire < 8 * 1024, "{acquire} bytes");
    }
}
