//! The store: opening it, and sessions in it.

use std::sync::Arc;

use super::{
    client::Inner,
    config::Config,
    error::EtcdError,
    keys::{STANDS, owner_of},
    session::EtcdSession,
    wire::{KeyValue, LeaseGrantRequest, RangeRequest, TxnRequest},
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

impl Etcd {
    pub(super) async fn open(config: Config) -> Result<Self> {
        let inner = Arc::new(Inner::new(&config).map_err(EtcdError::plain)?);
        let id = inner.link.identify().await.at(&inner.place)?;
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
