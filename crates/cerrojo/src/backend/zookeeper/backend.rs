//! ZooKeeper as a store of sessions and entries.

use std::{future::Future, sync::Arc, time::Duration};

use tokio::sync::Mutex;

use super::{
    config::Config,
    connection::{Wire, until_ended},
    dial::Dial,
    error::ZkError,
    session::ZooKeeperSession,
    shared_connection::SharedWire,
    tree::Site,
};
use crate::{
    LockName, OwnerId, Result, StoreId, Ttl,
    kit::{
        error::StoreError,
        sessions::{Home, SessionEnd, SessionStore, Sessions, Sharing, WAITING},
    },
};

/// Locks in ZooKeeper. Clones share their sessions.
pub type ZooKeeper = Sessions<ZooKeeperStore>;

/// No entry has a longer name, the length that is written before it included.
const ENTRY_MAX: usize = 100;
/// How often a step is tried while other clients keep changing its nodes.
const TRIES_MAX: usize = 5;

/// Where the entries of [`ZooKeeper`]'s locks are.
#[derive(Debug)]
pub struct ZooKeeperStore {
    dial: Dial,
    pub(super) site: Arc<Site>,
    id: StoreId,
    /// The session for listing, breaking and pruning. Waiters use it too, unless each lock has its own session. It is
    /// replaced when it ends.
    own: Mutex<Option<SharedWire>>,
    sharing: Sharing,
}

impl ZooKeeper {
    pub(super) async fn open(config: Config) -> Result<Self> {
        let sharing = config.sharing;
        let dial = Dial::new(&config).map_err(ZkError::plain)?;
        let site = Arc::new(Site::new(&config).map_err(ZkError::plain)?);
        let store = ZooKeeperStore::open(dial, Arc::clone(&site), sharing).await;
        store.map(|store| Self::new(store, sharing)).map_err(|error| site.error(error))
    }
}

fn shared(wire: Wire) -> (SharedWire, Wire) {
    (SharedWire::new(wire.clone()), wire)
}

async fn id_at(wire: &Wire, site: &Site) -> Result<Option<StoreId>, ZkError> {
    let Some((content, _)) = wire.read(&site.store()).await? else { return Ok(None) };
    let id = std::str::from_utf8(&content).ok().and_then(|text| text.parse().ok());
    id.map(Some).ok_or_else(|| ZkError::Answer(format!("{} has no id in it", site.store())))
}

/// Reads or creates the store's id. This also tests the login, which servers check only when a node is accessed.
async fn id_or_new(wire: &Wire, site: &Site) -> Result<StoreId, ZkError> {
    for _ in 0..TRIES_MAX {
        if let Some(id) = id_at(wire, site).await? {
            return Ok(id);
        }
        let id = StoreId::random().to_string();
        if !wire.create(site, &site.store(), id.as_bytes()).await? {
            wire.create_all(site, &site.root).await?;
        }
    }
    Err(ZkError::Answer(format!("{} cannot be kept", site.store())))
}

impl ZooKeeperStore {
    async fn open(dial: Dial, site: Arc<Site>, sharing: Sharing) -> Result<Self, ZkError> {
        let wire = dial.open(WAITING, SessionEnd::Closed).await?;
        let id = id_or_new(&wire, &site).await?;
        let own = Mutex::new(Some(SharedWire::new(wire)));
        Ok(Self { dial, site, id, own, sharing })
    }

    /// A new session, if the same store is still behind it. The servers have agreed on the session, so the one that serves it knows all that was
    /// there before.
    async fn wire(&self, timeout: Duration, end: SessionEnd) -> Result<Wire, ZkError> {
        let wire = self.dial.open(timeout, end).await?;
        match id_at(&wire, &self.site).await? {
            Some(id) if id == self.id => Ok(wire),
            _ => Err(ZkError::AnotherStore(self.site.root.clone())),
        }
    }

    async fn session(&self, ttl: Ttl, end: SessionEnd) -> Result<ZooKeeperSession, ZkError> {
        let is_own =
            (ttl.get(), end, self.sharing) == (WAITING, SessionEnd::Closed, Sharing::PerTtl);
        let (shared, wire) = match is_own {
            true => self.for_waiters().await?,
            false => shared(self.wire(ttl.get(), end).await?),
        };
        if is_own {
            // The caller relies on a whole TTL from now.
            wire.beat(&self.site).await?;
        }
        let (asked, granted) = (ttl.get(), wire.timeout());
        let ttl = Ttl::try_from(granted).ok().filter(|granted| *granted >= ttl);
        let ttl = ttl.ok_or(ZkError::TtlTooLong { asked, granted })?;
        ZooKeeperSession::new(shared, ttl, Arc::clone(&self.site), &self.dial.home)
    }

    /// The store's own session, or a new one if that is already in use, and so full.
    async fn for_waiters(&self) -> Result<(SharedWire, Wire), ZkError> {
        let (own, wire) = self.own().await?;
        match own.is_used_by_others() {
            true => self.wire(WAITING, SessionEnd::Closed).await.map(shared),
            false => Ok((own, wire)),
        }
    }

    async fn own(&self) -> Result<(SharedWire, Wire), ZkError> {
        let mut own = self.own.lock().await;
        if let Some(shared) = &*own
            && let Some(wire) = shared.get().filter(|wire| !wire.has_ended())
        {
            return Ok((shared.clone(), wire));
        }
        let (shared, wire) = shared(self.wire(WAITING, SessionEnd::Closed).await?);
        Ok((own.insert(shared).clone(), wire))
    }

    pub(super) async fn ask<T, F>(&self, work: impl Fn(Wire) -> F) -> Result<T>
    where
        F: Future<Output = Result<T, ZkError>>,
    {
        self.read(work).await.map_err(|error| self.site.error(error))
    }

    /// Runs `work` on the store's own session. Retries once on a new session if that has ended.
    pub(super) async fn read<T, F>(&self, work: impl Fn(Wire) -> F) -> Result<T, ZkError>
    where
        F: Future<Output = Result<T, ZkError>>,
    {
        let mut answer = self.ask_once(&work).await;
        if answer.as_ref().is_err_and(ZkError::is_end) {
            answer = self.ask_once(&work).await;
        }
        answer
    }

    /// The same for a write. If the retry is refused, the first attempt may still have been done.
    pub(super) async fn change<T, F>(&self, work: impl Fn(Wire) -> F) -> Result<T>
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
        answer.map_err(|error| self.site.error(error))
    }

    /// The same without a retry.
    pub(super) async fn ask_once<T, F>(&self, work: &impl Fn(Wire) -> F) -> Result<T, ZkError>
    where
        F: Future<Output = Result<T, ZkError>>,
    {
        let (_, wire) = self.own().await?;
        let answer = work(wire).await;
        if answer.as_ref().is_err_and(ZkError::is_end) {
            *self.own.lock().await = None;
        }
        answer
    }

    /// Retries if the entry moves to another session meanwhile.
    async fn remove_all_of(
        &self,
        wire: &Wire,
        name: &LockName,
        owner: OwnerId,
    ) -> Result<bool, ZkError> {
        let lock = self.site.lock(name);
        for _ in 0..TRIES_MAX {
            let line = wire.line_after_all(&self.site, &lock).await?;
            let entries = line.of_owner(owner);
            if entries.is_empty() {
                return Ok(false);
            }
            if wire.remove_all(&lock, &entries).await? {
                return Ok(true);
            }
        }
        Err(ZkError::Restless(name.clone()))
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

    fn home(&self) -> Option<&Home> {
        Some(&self.dial.home)
    }

    async fn close(&self) {
        let own = self.own.lock().await.take();
        let Some(wire) = own.and_then(SharedWire::into_last) else { return };
        let states = wire.states();
        drop(wire);
        until_ended(states).await;
    }

    /// Servers write the paths of all nodes that go with a session into one transaction, and cannot read one of more than `jute.maxbuffer`, a megabyte
    /// unless set, when they start again.
    fn weight(&self, name: &LockName) -> usize {
        self.site.lock(name).len() + ENTRY_MAX
    }

    async fn open(&self, ttl: Ttl, end: SessionEnd) -> Result<ZooKeeperSession> {
        self.session(ttl, end).await.map_err(|error| self.site.error(error))
    }

    async fn remove(&self, name: &LockName, owner: OwnerId) -> Result<bool> {
        self.change(|wire| async move { self.remove_all_of(&wire, name, owner).await }).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::spi::{Backend, Request};

    fn bytes<'a, F: Future>(_: fn(&'a ZooKeeper, &'a Request) -> F) -> usize {
        size_of::<F>()
    }

    /// There may be thousands of them.
    #[test]
    fn a_waiter_takes_few_kilobytes() {
        let acquire = bytes(<ZooKeeper as Backend>::acquire);
        assert!(acquire < 8 * 1024, "{acquire} bytes");
    }
}
