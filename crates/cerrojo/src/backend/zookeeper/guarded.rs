//! Writes into the same ZooKeeper that only the holder of a lock can make.

use std::{
    fmt,
    sync::{Arc, Mutex, PoisonError},
};

use super::{
    backend::{ZooKeeper, ZooKeeperStore},
    error::ZkError,
    line::owner_of,
    node::Node,
    session::number,
    wire::{Content, Wire, Written},
};
use crate::{Claim, Error, Result, fence::Stale, kit::sessions::SessionStore, spi::Inspect};

/// As often as others may find the node, or give up a write, while one write is under way.
const TRIES_MAX: usize = 50;

/// What servers read at once, however they are set: less is refused by none that keeps locks.
const SIZE_CERTAIN: usize = 900_000;

/// The node that a lock is held by: it is there just as long as the lock is held.
///
/// A transaction (`multi`) that checks it is done only by the holder, whatever the clocks say: [`HeldNode::write`] is such a one, and
/// [`path`](HeldNode::path) is for one by a client of your own.
///
/// A lock that was [renewed](crate::Locker::renew) by its owner id or [taken up](crate::Locker::resume) has another node since then, which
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

/// What is to be written, in this order, all of it or nothing.
///
/// The servers take 1 MB at once, unless they are set otherwise (`jute.maxbuffer`). What is near that or more is sent twice: first to see whether they do.
#[derive(Clone, Default)]
#[must_use = "nothing is written before `HeldNode::write`"]
pub struct Writes(Vec<Write>);

/// One change of one node.
#[derive(Clone)]
pub(super) enum Write {
    Create(String, Vec<u8>),
    Set(String, Vec<u8>),
    Delete(String),
}

impl Write {
    fn size(&self) -> usize {
        match self {
            Self::Create(path, content) | Self::Set(path, content) => path.len() + content.len(),
            Self::Delete(path) => path.len(),
        }
    }

    pub(super) fn path(&self) -> &str {
        match self {
            Self::Create(path, _) | Self::Set(path, _) | Self::Delete(path) => path,
        }
    }
}

impl fmt::Debug for Writes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Writes({})", self.0.len())
    }
}

impl Writes {
    /// Nothing yet.
    pub fn new() -> Self {
        Self::default()
    }

    /// And makes a node that stays, with the same ACL as the locks. It must not be there, and the one above it must be.
    pub fn create(mut self, path: &str, content: impl Into<Vec<u8>>) -> Self {
        self.0.push(Write::Create(path.to_owned(), content.into()));
        self
    }

    /// And gives a node that is there this content.
    pub fn set(mut self, path: &str, content: impl Into<Vec<u8>>) -> Self {
        self.0.push(Write::Set(path.to_owned(), content.into()));
        self
    }

    /// And deletes a node that is there, and has none below it.
    pub fn delete(mut self, path: &str) -> Self {
        self.0.push(Write::Delete(path.to_owned()));
        self
    }
}

impl HeldNode {
    /// The node itself, from the root of the servers' tree. It has the owner id in it, a secret: whoever knows that can release.
    ///
    /// A transaction of your own that had no answer may still be done. It is not any more once something that was asked later in the same session has been
    /// answered.
    #[must_use]
    pub fn path(&self) -> &str {
        &self.found.path
    }

    /// Writes, if the lock is still held: `Ok` means that all of it was written, and that nobody else was granted the lock before.
    ///
    /// One round trip; three after a write whose outcome is unknown. That one is not done any more once this one is answered, so what is read then is final:
    /// to know what became of it, write [nothing](Writes::new), and look.
    ///
    /// ```no_run
    /// # async fn book() -> cerrojo::Result<()> {
    /// use cerrojo::{Locker, backend::zookeeper::{Writes, ZooKeeper}};
    /// let store = ZooKeeper::connect("zookeeper://a,b,c").await?;
    /// let locks = Locker::new(store.clone());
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
    /// [`ErrorKind::Lost`](crate::ErrorKind::Lost) when the lock is not held any more, with [`Stale`] as its source where another one has been granted
    /// it; [`ErrorKind::Invalid`](crate::ErrorKind::Invalid) when one of the writes cannot be done, or the user may not do it. Nothing was written then.
    /// [`ErrorKind::Indeterminate`](crate::ErrorKind::Indeterminate): it may or may not have been.
    ///
    /// # Cancel safety
    ///
    /// When dropped, it may or may not take effect.
    pub async fn write(&self, writes: Writes) -> Result<()> {
        let store = self.locks.store();
        match self.write_all(store, &writes.0).await {
            Ok(true) => Ok(()),
            Ok(false) => Err(refused(store, &self.claim).await),
            Err(error) => Err(store.site.error(error)),
        }
    }

    /// Servers end the connection by which more comes than they read at once, and nobody would know what became of it. So as much is sent first in a way that
    /// writes nothing: for a version that no node has.
    async fn is_readable(&self, store: &ZooKeeperStore, writes: &[Write]) -> Result<(), ZkError> {
        let size = writes.iter().map(Write::size).sum();
        if size <= SIZE_CERTAIN {
            return Ok(());
        }
        let path = &self.found.path;
        let try_it =
            |wire: Wire| async move { wire.write_if(&store.site, (path, i32::MIN), writes).await };
        for _ in 0..2 {
            match store.ask_once(&try_it).await {
                Err(error) if error.is_broken_off() => {}
                _ => return Ok(()),
            }
            // It is not the network.
            store.read(|wire| async move { wire.read(path).await }).await?;
        }
        Err(ZkError::TooLarge(size))
    }

    /// False: the lock is not held any more.
    async fn write_all(&self, store: &ZooKeeperStore, writes: &[Write]) -> Result<bool, ZkError> {
        self.is_readable(store, writes).await?;
        for _ in 0..TRIES_MAX {
            let node = Arc::clone(&self.now.lock().unwrap_or_else(PoisonError::into_inner));
            match node.write(store, writes).await? {
                Written::Yes => return Ok(true),
                Written::Changed => {}
                Written::Gone => {
                    let Some(next) = held(store, &self.claim).await? else { return Ok(false) };
                    *self.now.lock().unwrap_or_else(PoisonError::into_inner) = Arc::new(next);
                }
            }
        }
        Err(ZkError::Restless(self.claim.name.clone()))
    }
}

/// Why the claim is none any more. That it is none is certain; who has the lock is a courtesy.
async fn refused(store: &ZooKeeperStore, claim: &Claim) -> Error {
    let (presented, holder) = (claim.token.get(), store.holder(&claim.name).await);
    let highest = holder.ok().flatten().and_then(|holder| holder.token).unwrap_or_default();
    store.site.error(match highest > presented {
        true => ZkError::Stale(Stale { presented, highest }),
        false => ZkError::NotHeld(claim.name.clone()),
    })
}

impl ZooKeeper {
    /// The node that the lock is held by, for writes that only its holder can make. Three round trips, once for each grant.
    ///
    /// Whatever was to be written by an earlier [`HeldNode`] of the grant, also by another process, and was given up there, is not done any more.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Lost`](crate::ErrorKind::Lost) when it is not held by this token any more, with [`Stale`] as its source where another one has been
    /// granted it; [`ErrorKind::Invalid`](crate::ErrorKind::Invalid) for a claim of another store; else as the servers fail.
    ///
    /// # Cancel safety
    ///
    /// May be dropped at any time.
    pub async fn held_node(&self, claim: impl Into<Claim>) -> Result<HeldNode> {
        let (store, claim) = (self.store(), claim.into());
        if claim.store != store.id() {
            return Err(store.site.error(ZkError::OtherStore(claim.name, claim.store)));
        }
        match held(store, &claim).await.map_err(|error| store.site.error(error))? {
            Some(node) => {
                let found = Arc::new(node);
                let now = Arc::new(Mutex::new(Arc::clone(&found)));
                Ok(HeldNode { locks: self.clone(), claim, found, now })
            }
            None => Err(refused(store, &claim).await),
        }
    }
}

/// The node by which the claim is good now. `None`: it is not.
async fn held(store: &ZooKeeperStore, claim: &Claim) -> Result<Option<Node>, ZkError> {
    for _ in 0..TRIES_MAX {
        let find = |wire| async move { find(store, &wire, claim).await };
        let Some((path, content)) = store.read(find).await? else { return Ok(None) };
        let Some(content) = content else { continue };
        if number(&content)?.get() != claim.token.get() {
            return Ok(None);
        }
        if let Some(node) = Node::settled(store, path, &content).await? {
            return Ok(Some(node));
        }
    }
    Err(ZkError::Restless(claim.name.clone()))
}

/// The owner's entry, if it is first, and what is in it: nothing, if it has just gone or got a successor.
async fn find(
    store: &ZooKeeperStore,
    wire: &Wire,
    claim: &Claim,
) -> Result<Option<(String, Option<Content>)>, ZkError> {
    let lock = store.site.lock(&claim.name);
    let line = wire.line(&lock).await?;
    let held = line.first().filter(|first| owner_of(first) == Some(claim.owner));
    let Some(path) = held.map(|first| format!("{lock}/{first}")) else { return Ok(None) };
    let content = wire.read(&path).await?;
    Ok(Some((path, content)))
}
