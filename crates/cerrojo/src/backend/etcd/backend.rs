//! The store: opening it, and sessions in it.

use std::sync::Arc;

use super::{
    batch::Lane,
    client::EtcdClient,
    config::{Builder, Config},
    entry::is_broken,
    error::{CallError, EtcdError},
    keys::{DETACHED, owner_of},
    session::EtcdSession,
    wire::{Compare, KeyValue, LeaseGrantRequest, RangeRequest, RequestOp, TxnRequest},
};
use crate::{
    Activity, LockName, OwnerId, Result, Share, StoreId, Ttl,
    net::error::{At, StoreError},
    sessions::{Removal, SessionEnd, SessionRuntime, SessionStore, Sessions},
    spi::{note::Note, terms::lost_unless},
};

/// How many entries of a queue are read in a batch, to find an owner's.
const OLDEST_MAX: u8 = 8;

/// Fenced locks in an etcd cluster. Clones share everything.
pub type Etcd = Sessions<EtcdStore>;

/// An etcd cluster as a store of sessions.
#[derive(Debug)]
pub struct EtcdStore {
    pub(super) inner: Arc<EtcdClient>,
    id: StoreId,
}

impl Etcd {
    /// Connects to the cluster that the URL names, as in `etcd://host:port,host:port,host:port`.
    ///
    /// `etcd://[user:password@]host[:port][,...][/prefix][?options]`, and `etcds:` for TLS. The options are those of [`Builder`], and with TLS files in
    /// PEM form: `ca`, `cert` and `key`. docs/backends/etcd.md has all of them.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Invalid`](crate::ErrorKind::Invalid) for a wrong URL, and when the cluster denies access;
    /// [`ErrorKind::Unavailable`](crate::ErrorKind::Unavailable) when no member with a leader can be reached.
    ///
    /// # Cancel safety
    ///
    /// May be dropped at any time.
    pub async fn connect(url: &str) -> Result<Self> {
        Self::builder(url).connect().await
    }

    /// For settings that do not belong in a URL, such as a password. Does no I/O.
    #[must_use]
    pub fn builder(url: &str) -> Builder {
        Builder::new(url)
    }

    async fn open(config: Config) -> Result<Self> {
        let inner = Arc::new(EtcdClient::new(&config).map_err(EtcdError::plain)?);
        let id = inner.link.identify().await.at(&inner.endpoint)?;
        Ok(Self::new(EtcdStore { inner, id }, config.sharing))
    }
}

impl Builder {
    /// Connects, and checks that the server is etcd and grants access.
    ///
    /// # Errors
    ///
    /// As [`Etcd::connect`].
    ///
    /// # Cancel safety
    ///
    /// May be dropped at any time.
    pub async fn connect(self) -> Result<Etcd> {
        Etcd::open(self.0.map_err(|why| EtcdError::from(CallError::Config(why)).plain())?).await
    }
}

impl EtcdStore {
    async fn grant(&self, ttl: Ttl, end: SessionEnd) -> Result<EtcdSession, EtcdError> {
        let seconds = ttl.get().as_millis().div_ceil(1_000);
        let wanted = LeaseGrantRequest { ttl: i64::try_from(seconds).unwrap_or(i64::MAX) };
        let granted = self.inner.link.ask(wanted).await?;
        let given = u64::try_from(granted.ttl).ok().and_then(|seconds| Ttl::secs(seconds).ok());
        let ttl = given
            .filter(|given| *given >= ttl)
            .ok_or(CallError::Answer("the TTL of the lease is out of range".into()))?;
        let kind = if end == SessionEnd::Ttl { DETACHED } else { &[] };
        Ok(EtcdSession::new(Arc::clone(&self.inner), granted.id, ttl, kind))
    }

    /// The owner's entry. A holder's is mostly among the oldest, which a batch can read.
    async fn entry_of(
        &self,
        name: &LockName,
        owner: OwnerId,
    ) -> Result<Option<KeyValue>, EtcdError> {
        let oldest =
            |limit| RangeRequest { limit, ..RangeRequest::oldest(&self.inner.space.queue(name)) };
        let is_owners = |entry: &KeyValue| owner_of(&entry.key) == Some(owner);
        let mut entries = self.inner.batches.read(Lane::Keeping, oldest(OLDEST_MAX.into())).await?;
        if entries.len() == usize::from(OLDEST_MAX) && !entries.iter().any(is_owners) {
            entries = self.inner.link.ask(oldest(0)).await?.kvs;
        }
        Ok(entries.into_iter().find(is_owners))
    }

    /// Removes the owner's entry. If it changes meanwhile, this retries without a pause until the locker's time limit
    /// (5 s).
    async fn remove_entry(
        &self,
        name: &LockName,
        owner: OwnerId,
        version: Option<u64>,
    ) -> Result<Removal, EtcdError> {
        loop {
            let Some(entry) = self.entry_of(name, owner).await? else {
                return Ok(Removal::Absent);
            };
            let present = entry.mod_revision.cast_unsigned();
            if version.is_some_and(|meant| meant != present) {
                return Ok(Removal::Stays(present));
            }
            if self.take_away(&entry).await? {
                return Ok(Removal::Done);
            }
        }
    }

    /// Deletes an entry that another process may keep, if it has not changed since it was read.
    ///
    /// A keeper's heartbeats do not change the key, so a late deletion would undo them. So the entry is marked as broken first. A
    /// late mark ends no lease early, and after the mark no renewal succeeds.
    pub(super) async fn take_away(&self, entry: &KeyValue) -> Result<bool, EtcdError> {
        let Some(note) = Note::read(&entry.value).filter(|note| !note.broken) else {
            return self.delete(entry).await;
        };
        let marked = match self.inner.batches.ask(Lane::Keeping, marking(entry, note)).await {
            Ok(answer) if !answer.succeeded => return Ok(false),
            Ok(answer) => KeyValue { mod_revision: answer.revision(), ..entry.clone() },
            Err(error) if error.is_database_full() => return self.delete(entry).await,
            // Only the reply may be lost. A mark alone would block the lock for its TTL.
            Err(error) if error.may_come_late() => {
                let now = self.read_again(entry).await.unwrap_or_default();
                now.filter(|now| is_broken(&now.value)).ok_or(error)?
            }
            Err(error) => return Err(error),
        };
        self.delete_marked(marked).await.map_err(|error| EtcdError::OnlyBroken(Box::new(error)))?;
        Ok(true)
    }

    /// Deletes an entry that is marked as broken. Its keeper may rewrite it, or see the mark and remove it first.
    async fn delete_marked(&self, mut entry: KeyValue) -> Result<(), EtcdError> {
        while !self.delete(&entry).await? {
            let Some(now) = self.read_again(&entry).await? else { break };
            entry = now;
        }
        Ok(())
    }

    /// `None`: this entry has gone.
    pub(super) async fn read_again(&self, entry: &KeyValue) -> Result<Option<KeyValue>, EtcdError> {
        let found = self.inner.link.ask(RangeRequest::one(&entry.key)).await?.one();
        Ok(found.filter(|found| found.create_revision == entry.create_revision))
    }

    /// Deletes this key, if it has not changed since it was read.
    async fn delete(&self, entry: &KeyValue) -> Result<bool, EtcdError> {
        let delete = TxnRequest::remove(&entry.key, entry.mod_revision);
        let is_done = self.inner.batches.ask(Lane::Keeping, delete).await?.succeeded;
        if is_done {
            self.inner.revoke_if_detached(entry.lease);
        }
        Ok(is_done)
    }
}

/// Marks an entry as broken, if it has not changed since it was read.
pub(super) fn marking(entry: &KeyValue, mut note: Note) -> TxnRequest {
    note.broken = true;
    TxnRequest::when([Compare::changed(&entry.key, entry.mod_revision)])
        .then([RequestOp::change(&entry.key, note.to_bytes())])
}

impl SessionStore for EtcdStore {
    type Session = EtcdSession;

    fn kind(&self) -> &'static str {
        "etcd"
    }

    fn id(&self) -> StoreId {
        self.id
    }

    fn home(&self) -> Option<&SessionRuntime> {
        Some(&self.inner.link.runtime)
    }

    async fn close(&self) {
        self.inner.cleanup.close();
        self.inner.cleanup.wait().await;
    }

    fn reads_without_moving(&self) -> bool {
        true
    }

    fn tries_without_entry(&self) -> bool {
        true
    }

    fn has_shares(&self) -> bool {
        true
    }

    async fn downgrade(&self, name: &LockName, owner: OwnerId) -> Result<Option<Share>> {
        self.inner.downgrade(name, owner).await.at(&self.inner.endpoint)
    }

    async fn set_activity(
        &self,
        name: &LockName,
        owner: OwnerId,
        activity: Option<&Activity>,
    ) -> Result<()> {
        lost_unless(
            self.inner.set_activity(name, owner, activity).await.at(&self.inner.endpoint)?,
            name,
        )
    }

    async fn open(&self, ttl: Ttl, end: SessionEnd) -> Result<EtcdSession> {
        match self.grant(ttl, end).await {
            Err(error) if error.is_database_full() && end == SessionEnd::Ttl => {
                Ok(EtcdSession::without_lease(Arc::clone(&self.inner), ttl, error))
            }
            session => session.at(&self.inner.endpoint),
        }
    }

    async fn remove(&self, name: &LockName, owner: OwnerId) -> Result<bool> {
        Ok(self.remove_entry(name, owner, None).await.at(&self.inner.endpoint)? == Removal::Done)
    }

    async fn remove_version(
        &self,
        name: &LockName,
        owner: OwnerId,
        version: u64,
    ) -> Result<Option<u64>> {
        self.remove_entry(name, owner, Some(version)).await.at(&self.inner.endpoint)?.answer(name)
    }
}
