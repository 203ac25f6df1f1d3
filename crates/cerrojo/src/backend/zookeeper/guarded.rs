//! Writes into the same ZooKeeper that only the holder of a lock can make.
//!
//! Each write names the version of the holder's node. After an abandoned write, the next one raises that version first,
//! so the abandoned one cannot take effect late. The order within a session is not enough, because the next write may
//! come from another session. Raising the version at every write would wake the next waiter each time.

use std::{fmt, sync::Arc};

use zookeeper_client::Error as Driver;

use super::{
    backend::{ZooKeeper, ZooKeeperStore},
    connection::{Connection, Content, Write, Written},
    error::{CallError, ZkError},
    notes::{Hold, hold_of, is_downgraded, share_of},
    session::number,
};
use crate::{
    Claim, Error, Result, Share,
    fence::Stale,
    net::late_requests::Versions,
    runtime::mutex::Mutex,
    sessions::{Repeats, SessionStore},
    spi::Inspect,
};

/// The request size that every usable server accepts.
const SIZE_CERTAIN: usize = 900_000;

/// How often raising the version is tried while others raise it too.
const TRIES_MAX: usize = 50;

/// The node that holds a lock. It exists exactly as long as the lock is held.
///
/// Only the holder can commit a transaction (`multi`) that checks the node, whatever the clocks say.
/// [`HeldNode::write`] is such a transaction. Use [`path`](HeldNode::path) with a client of your own.
///
/// A lock that was [renewed](crate::Locker::renew) by its owner id or [resumed](crate::Locker::resume) has another node since then, which
/// [`HeldNode::write`] finds.
#[derive(Clone)]
pub struct HeldNode {
    locks: ZooKeeper,
    claim: Claim,
    found: Arc<Node>,
    /// Where the lock was last seen.
    now: Arc<Mutex<Arc<Node>>>,
}

impl fmt::Debug for HeldNode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // The path has the owner in it.
        f.debug_struct("HeldNode").field("claim", &self.claim).finish_non_exhaustive()
    }
}

/// Changes that are written in order, atomically.
///
/// By default the servers take 1 MB at once (`jute.maxbuffer`). A request near or above that is first sent as a dry
/// run.
#[derive(Clone, Default)]
#[must_use = "nothing is written before `HeldNode::write`"]
pub struct Writes(Vec<Write>);

impl fmt::Debug for Writes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Writes({})", self.0.len())
    }
}

impl Writes {
    /// No changes.
    pub fn new() -> Self {
        Self::default()
    }

    /// Creates a persistent node with the ACL of the locks. The node must not exist, and its parent must.
    pub fn create(mut self, path: &str, content: impl Into<Vec<u8>>) -> Self {
        self.0.push(Write::Create(path.to_owned(), content.into()));
        self
    }

    /// Sets the content of an existing node.
    pub fn set(mut self, path: &str, content: impl Into<Vec<u8>>) -> Self {
        self.0.push(Write::Set(path.to_owned(), content.into()));
        self
    }

    /// Deletes an existing node without children.
    pub fn delete(mut self, path: &str) -> Self {
        self.0.push(Write::Delete(path.to_owned()));
        self
    }
}

impl HeldNode {
    /// The node's absolute path. Keep it secret: it contains the owner id, which is enough to release the lock.
    ///
    /// An unanswered transaction of your own may still take effect, until a later request of the same session is
    /// answered.
    #[must_use]
    pub fn path(&self) -> &str {
        &self.found.path
    }

    /// Writes if the lock is still held. `Ok` means that all changes were written before this hold ended. Other holders
    /// of permits may write at the same time.
    ///
    /// One round trip, or three after a write with an unknown outcome. Once this write is answered, the earlier one can
    /// no longer take effect. To learn its outcome, write [nothing](Writes::new) and then read.
    ///
    /// ```no_run
    /// # async fn book() -> cerrojo::Result<()> {
    /// use cerrojo::{FencedLocker, backend::zookeeper::{Writes, ZooKeeper}};
    /// let store = ZooKeeper::connect("zookeeper://a,b,c").await?;
    /// let locks = FencedLocker::new(store.clone());
    ///
    /// let guard = locks.acquire("invoices-42").await?;
    /// let held = store.held_node(&guard).await?;
    /// held.write(Writes::new().set("/invoices/42", "paid").delete("/invoices/open/42")).await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Lost`](crate::ErrorKind::Lost) when the lock is not held any more, with [`Stale`] as its source if
    /// another owner was granted the lock; [`ErrorKind::Invalid`](crate::ErrorKind::Invalid) when one of the writes
    /// cannot be done, the user may not do it, or the hold was downgraded;
    /// [`ErrorKind::Unavailable`](crate::ErrorKind::Unavailable) when look-ups or renewals of this hold have voided every
    /// attempt for 5 s. Nothing was written then.
    /// [`ErrorKind::Indeterminate`](crate::ErrorKind::Indeterminate): the changes may or may not have been written.
    ///
    /// # Cancel safety
    ///
    /// When dropped, it may or may not take effect.
    pub async fn write(&self, writes: Writes) -> Result<()> {
        let store = self.locks.store();
        match self.write_all(store, &writes.0).await {
            Ok(true) => Ok(()),
            Ok(false) => Err(refused(store, &self.claim).await),
            Err(error) => Err(store.tree.error(error)),
        }
    }

    /// A server closes the connection on an oversized request, which leaves the outcome unknown. So a large request is
    /// first sent as a dry run, with a version that no node has.
    async fn is_readable(&self, store: &ZooKeeperStore, writes: &[Write]) -> Result<(), ZkError> {
        let size = writes.iter().map(Write::size).sum();
        if size <= SIZE_CERTAIN {
            return Ok(());
        }
        let path = &self.found.path;
        let try_it = |connection: Connection| async move {
            connection.write_if(&store.tree, (path, i32::MIN), writes).await
        };
        for _ in 0..2 {
            match store.ask_once(&try_it).await {
                Err(error) if error.is_connection_loss() => {}
                _ => return Ok(()),
            }
            // A read that succeeds shows that the network is not the cause.
            store.read(|connection| async move { connection.read(path).await }).await?;
        }
        Err(ZkError::TooLarge(size))
    }

    /// False: the lock is not held any more.
    async fn write_all(&self, store: &ZooKeeperStore, writes: &[Write]) -> Result<bool, ZkError> {
        self.is_readable(store, writes).await?;
        let mut repeats = Repeats::default();
        loop {
            let node = Arc::clone(&self.now.lock());
            match node.write(store, writes).await? {
                Written::Yes => return Ok(true),
                Written::Changed => {}
                Written::Gone => {
                    let Some(next) = held(store, &self.claim).await? else { return Ok(false) };
                    *self.now.lock() = Arc::new(next);
                }
            }
            if !repeats.allows_another() {
                return Err(CallError::Voided(self.claim.name.clone()).into());
            }
        }
    }
}

/// Why the claim is no longer valid. The refusal is certain even if the holder cannot be read.
async fn refused(store: &ZooKeeperStore, claim: &Claim) -> Error {
    let (presented, holder) = (claim.token.get(), store.holder(&claim.name).await);
    let highest = holder.ok().flatten().and_then(|holder| holder.token).unwrap_or_default();
    store.tree.error(match highest > presented {
        true => CallError::Stale(Stale { presented, highest }).into(),
        false => CallError::NotHeld(claim.name.clone()).into(),
    })
}

impl ZooKeeper {
    /// The node that holds the lock, for writes that only its holder can make. Three round trips, once for each grant.
    ///
    /// Abandoned writes of an earlier [`HeldNode`] of this grant can no longer take effect, even from another process.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Lost`](crate::ErrorKind::Lost) when it is not held by this token any more, with [`Stale`] as its
    /// source if another owner was granted the lock; [`ErrorKind::Invalid`](crate::ErrorKind::Invalid) for a claim of
    /// another store, or of a reader; otherwise the servers' error.
    ///
    /// # Cancel safety
    ///
    /// May be dropped at any time.
    pub async fn held_node(&self, claim: impl Into<Claim>) -> Result<HeldNode> {
        let (store, claim) = (self.store(), claim.into());
        if claim.store != store.id() {
            return Err(store.tree.error(CallError::OtherStore(claim.name, claim.store).into()));
        }
        match held(store, &claim).await.map_err(|error| store.tree.error(error))? {
            Some(node) => {
                let found = Arc::new(node);
                let now = Arc::new(Mutex::new(Arc::clone(&found)));
                Ok(HeldNode { locks: self.clone(), claim, found, now })
            }
            None => Err(refused(store, &claim).await),
        }
    }
}

/// The node that holds the claim now, if any.
async fn held(store: &ZooKeeperStore, claim: &Claim) -> Result<Option<Node>, ZkError> {
    let lock = &store.tree.lock(&claim.name);
    let find = |connection: Connection| async move {
        hold_of(&connection, (lock, connection.queue(lock).await?), claim.owner).await
    };
    let (mut repeats, mut seen) = (Repeats::default(), None);
    while repeats.allows_another() {
        let (node, content) = match store.read(find).await? {
            Hold::By(node, content) => (node, content),
            Hold::None => return Ok(None),
            Hold::Changed => continue,
        };
        if number(&content)?.get() != claim.token.get() {
            return Ok(None);
        }
        if share_of(&node, &content.0) == Share::Shared {
            return Err(CallError::OnlyReads(claim.name.clone()).into());
        }
        let path = format!("{lock}/{node}");
        let settled = match seen.replace(content.1) {
            // A new version voids the earlier writes, whoever has made it.
            Some(seen) if seen.czxid == content.1.czxid && seen.version < content.1.version => {
                Some(Node::raised(path, seen.version, content.1.version))
            }
            _ => Node::settled(store, path, &content).await?,
        };
        if settled.is_some() {
            return Ok(settled);
        }
    }
    Err(CallError::KeptMoving(claim.name.clone()).into())
}

/// A node and its known versions.
#[derive(Debug)]
struct Node {
    path: String,
    versions: Versions<i32>,
}

/// Rewrites the same content, which voids requests with an older version. `None`: the node has changed or gone.
async fn raise(
    store: &ZooKeeperStore,
    path: &str,
    (content, stat): &Content,
) -> Result<Option<i32>, ZkError> {
    let raise =
        |connection: Connection| async move { connection.replace(path, content, stat).await };
    Ok(store.ask_once(&raise).await?.then_some(stat.version.wrapping_add(1)))
}

impl Node {
    /// Voids the abandoned writes of all clients. `None`: the node has changed or gone since it was read.
    async fn settled(
        store: &ZooKeeperStore,
        path: String,
        read: &Content,
    ) -> Result<Option<Self>, ZkError> {
        let raised = raise(store, &path, read).await?;
        Ok(raised.map(|version| Self::raised(path, read.1.version, version)))
    }

    /// A node whose abandoned writes name the version `from` at most.
    fn raised(path: String, from: i32, to: i32) -> Self {
        Self { path, versions: Versions::new(to, from) }
    }

    /// Writes if the node has its known version. Otherwise reads the new version.
    async fn write(&self, store: &ZooKeeperStore, writes: &[Write]) -> Result<Written, ZkError> {
        let last = Some(self.versions.newest()).filter(|last| self.versions.is_safe(*last));
        let version = match last {
            None => self.next_version(store).await?,
            last => last,
        };
        let Some(version) = version else { return Ok(Written::Gone) };
        let pending = self.versions.pending(version);
        let write = |connection: Connection| async move {
            connection.write_if(&store.tree, (&self.path, version), writes).await
        };
        let written = store.ask_once(&write).await;
        pending.run_if(written.as_ref().is_err_and(|error| !error.is_certain()));
        match written? {
            Written::Changed if self.next_version(store).await?.is_none() => Ok(Written::Gone),
            written => Ok(written),
        }
    }

    /// The current version, raised if an abandoned write names it. `None`: the node has gone, or was downgraded: no write may
    /// name a reader's version.
    async fn next_version(&self, store: &ZooKeeperStore) -> Result<Option<i32>, ZkError> {
        for _ in 0..TRIES_MAX {
            let read = |connection: Connection| async move { connection.read(&self.path).await };
            let content = store.ask_once(&read).await?.filter(|it| !is_downgraded(&it.0));
            let Some(content) = content else { return Ok(None) };
            let version = match self.versions.is_safe(content.1.version) {
                true => Some(content.1.version),
                false => raise(store, &self.path, &content).await?,
            };
            if let Some(version) = version {
                self.versions.learn(version);
                return Ok(Some(version));
            }
        }
        Err(ZkError::Call(Driver::BadVersion))
    }
}
