//! The store: opening it, and sessions in it.

use std::{fmt, sync::Arc};

use tokio_util::task::TaskTracker;

use super::{
    batch::Batches,
    config::{Builder, Config},
    entry::Notes,
    error::EtcdError,
    identity,
    keys::{Space, owner_of},
    link::Link,
    session::{EtcdSession, STANDS},
    watches::Watches,
    wire::{KeyValue, LeaseGrantRequest, LeaseRevokeRequest, RangeRequest, TxnRequest},
};
use crate::{
    LockName, OwnerId, Result, StoreId, Ttl,
    kit::{
        error::{At, StoreError},
        sessions::{Home, SessionEnd, SessionStore, Sessions},
    },
};

/// Fenced locks in an etcd cluster. Clones share everything.
pub type Etcd = Sessions<EtcdStore>;

/// An etcd cluster as a store of sessions.
#[derive(Debug)]
pub struct EtcdStore {
    pub(super) inner: Arc<Inner>,
    id: StoreId,
}

/// The state that the store and its sessions share.
pub(super) struct Inner {
    pub(super) link: Arc<Link>,
    pub(super) batches: Batches,
    pub(super) watches: Watches,
    pub(super) space: Space,
    pub(super) notes: Notes,
    /// The cluster's address, for messages.
    pub(super) place: String,
    /// The tasks that revoke empty leases.
    ending: TaskTracker,
}

impl fmt::Debug for Inner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Etcd").field("place", &self.place).finish_non_exhaustive()
    }
}

impl Inner {
    fn new(config: &Config) -> Result<Self, EtcdError> {
        let link = Arc::new(Link::new(config)?);
        let members: Vec<_> = config.members.iter().map(ToString::to_string).collect();
        Ok(Self {
            batches: Batches::new(Arc::clone(&link), config.call_limit * 4),
            watches: Watches::new(Arc::clone(&link), &config.space, config.call_limit),
            link,
            space: config.space.clone(),
            notes: Notes::default(),
            place: members.join(","),
            ending: TaskTracker::new(),
        })
    }

    /// Revokes the lease if it belonged to a detached lock. Such a lease has no other lock and no other user.
    pub(super) fn end_if_it_stands(&self, lease: i64) {
        let (link, key) = (Arc::clone(&self.link), self.space.session(lease));
        self.link.home.spawn(self.ending.track_future(async move {
            let session = link.ask(RangeRequest::one(&key)).await;
            if session.is_ok_and(|it| it.one().is_some_and(|it| it.value == STANDS)) {
                // If this fails, the TTL ends the lease.
                drop(link.ask(LeaseRevokeRequest { id: lease }).await);
            }
        }));
    }
}

impl Etcd {
    /// Connects to the cluster that the URL names, as in `etcd://host:port,host:port,host:port`.
    ///
    /// `etcd://[user:password@]host[:port][,...][/prefix][?options]`, and `etcds:` for TLS. The options are those of [`Builder`], and with TLS files in
    /// PEM form: `ca`, `cert` and `key`. docs/backends/etcd.md has all of them.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Invalid`](crate::ErrorKind::Invalid) for a wrong URL, and when it does not let us in;
    /// [`ErrorKind::Unavailable`](crate::ErrorKind::Unavailable) when no member can be reached that has a leader.
    ///
    /// # Cancel safety
    ///
    /// May be dropped at any time.
    pub async fn connect(url: &str) -> Result<Self> {
        Self::builder(url).connect().await
    }

    /// For settings that do not belong into a URL, such as a password. Does no I/O.
    #[must_use]
    pub fn builder(url: &str) -> Builder {
        Builder::new(url)
    }

    pub(super) async fn open(config: Config) -> Result<Self> {
        let inner = Arc::new(Inner::new(&config).map_err(EtcdError::plain)?);
        let id = identity::establish(&inner.link, &inner.space).await;
        let id = id.at(&inner.place)?;
        inner.link.expect(id);
        Ok(Self::new(EtcdStore { inner, id }, config.sharing))
    }
}

impl EtcdStore {
    async fn grant(&self, ttl: Ttl, end: SessionEnd) -> Result<EtcdSession, EtcdError> {
        let seconds = ttl.get().as_millis().div_ceil(1_000);
        let wanted = LeaseGrantRequest { ttl: i64::try_from(seconds).unwrap_or(i64::MAX) };
        let granted = self.inner.link.ask(wanted).await?;
        let ttl = u64::try_from(granted.ttl).ok().and_then(|seconds| Ttl::secs(seconds).ok());
        let ttl = ttl.ok_or(EtcdError::Answer("a lease of a length that nobody asked for"))?;
        let kind = if end == SessionEnd::Ttl { STANDS } else { &[] };
        Ok(EtcdSession::new(Arc::clone(&self.inner), granted.id, ttl, kind))
    }

    /// Retries if the entry is renewed or resumed meanwhile.
    async fn remove_place(&self, name: &LockName, owner: OwnerId) -> Result<bool, EtcdError> {
        let read = RangeRequest::all(&self.inner.space.line(name));
        loop {
            let places = self.inner.link.ask(read.clone()).await?.kvs;
            let is_owners = |place: &KeyValue| owner_of(&place.key) == Some(owner);
            let Some(place) = places.into_iter().find(is_owners) else { return Ok(false) };
            if self.delete(&place).await? {
                return Ok(true);
            }
        }
    }

    /// Deletes this key, if it has not changed since it was read.
    pub(super) async fn delete(&self, place: &KeyValue) -> Result<bool, EtcdError> {
        let delete = TxnRequest::remove(&place.key, place.mod_revision);
        let is_done = self.inner.batches.ask(delete).await?.succeeded;
        if is_done {
            self.inner.end_if_it_stands(place.lease);
        }
        Ok(is_done)
    }
}

impl SessionStore for EtcdStore {
    type Session = EtcdSession;

    fn kind(&self) -> &'static str {
        "etcd"
    }

    fn id(&self) -> StoreId {
        self.id
    }

    fn home(&self) -> Option<&Home> {
        Some(&self.inner.link.home)
    }

    async fn close(&self) {
        self.inner.ending.close();
        self.inner.ending.wait().await;
    }

    async fn open(&self, ttl: Ttl, end: SessionEnd) -> Result<EtcdSession> {
        match self.grant(ttl, end).await {
            Err(error) if error.is_of_room() && end == SessionEnd::Ttl => {
                Ok(EtcdSession::without_lease(Arc::clone(&self.inner), ttl, error))
            }
            session => session.at(&self.inner.place),
        }
    }

    async fn remove(&self, name: &LockName, owner: OwnerId) -> Result<bool> {
        self.remove_place(name, owner).await.at(&self.inner.place)
    }
}
