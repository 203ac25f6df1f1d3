//! Writes into the same etcd that only the holder of a lock can make.

use std::{fmt, sync::Arc};

use super::{
    backend::Etcd,
    batch::Lane,
    client::EtcdClient,
    entry::share_of,
    error::{CallError, EtcdError},
    keys::owner_of,
    wire::{Compare, KeyValue, RangeRequest, RequestOp, TxnRequest, TxnResponse},
};
use crate::{
    Claim, Result, Share,
    fence::Stale,
    net::{error::At, late_requests::Versions},
    sessions::{Repeats, SessionStore},
};

/// The key that holds a lock. It exists exactly as long as the lock is held.
///
/// Only the holder can commit a transaction that compares the key's create revision, whatever the clocks say.
/// [`HeldKey::write`] is such a transaction. Use [`key`](HeldKey::key) and
/// [`create_revision`](HeldKey::create_revision) with a client of your own.
///
/// **An abandoned write changes nothing later.** After a write with an unknown outcome, the next write first makes sure
/// that the earlier one is either done or never will be. So reads are final after an [empty](Writes::new) write, and
/// after [`Etcd::held_key`].
#[derive(Clone)]
pub struct HeldKey {
    store: Arc<EtcdClient>,
    claim: Claim,
    key: Vec<u8>,
    versions: Arc<Versions<i64>>,
}

impl fmt::Debug for HeldKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // The key has the owner in it.
        f.debug_struct("HeldKey").field("claim", &self.claim).finish_non_exhaustive()
    }
}

/// Changes that are written atomically.
///
/// No key may appear twice. By default a server takes 128 changes and 1.5 MB at once.
#[derive(Clone, Default)]
#[must_use = "nothing is written before `HeldKey::write`"]
pub struct Writes(Vec<RequestOp>);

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

    /// Sets a key.
    pub fn put(mut self, key: impl AsRef<[u8]>, value: impl Into<Vec<u8>>) -> Self {
        self.0.push(RequestOp::put(key.as_ref(), value.into(), 0));
        self
    }

    /// Deletes a key, if it exists.
    pub fn delete(mut self, key: impl AsRef<[u8]>) -> Self {
        self.0.push(RequestOp::delete(key.as_ref()));
        self
    }
}

impl HeldKey {
    /// The key. Keep it secret: it contains the owner id, which is enough to release the lock.
    #[must_use]
    pub fn key(&self) -> &[u8] {
        &self.key
    }

    /// The revision that created the key, which is the fencing token.
    #[must_use]
    pub fn create_revision(&self) -> i64 {
        created(&self.claim)
    }

    /// Writes if the lock is still held. `Ok` means that all changes were written before this hold ended. Other holders
    /// of permits may write at the same time.
    ///
    /// One round trip, or three after a write with an unknown outcome.
    ///
    /// ```no_run
    /// # async fn book() -> cerrojo::Result<()> {
    /// use cerrojo::{FencedLocker, backend::etcd::{Etcd, Writes}};
    /// let store = Etcd::connect("etcd://a,b,c").await?;
    /// let locks = FencedLocker::new(store.clone());
    ///
    /// let guard = locks.acquire("invoices/42").await?;
    /// let held = store.held_key(&guard).await?;
    /// held.write(Writes::new().put("invoices/42", "paid").delete("invoices/open/42")).await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Lost`](crate::ErrorKind::Lost) when the lock is not held any more, with [`Stale`] as its source if
    /// another owner was granted the lock; [`ErrorKind::Invalid`](crate::ErrorKind::Invalid) when the request is too
    /// large, the user may not write there, or the hold was downgraded;
    /// [`ErrorKind::Unavailable`](crate::ErrorKind::Unavailable) when look-ups or renewals of this hold have voided every
    /// attempt for 5 s. Nothing was written then.
    /// [`ErrorKind::Indeterminate`](crate::ErrorKind::Indeterminate): the changes may or may not have been written.
    ///
    /// # Cancel safety
    ///
    /// When dropped, it may or may not take effect.
    pub async fn write(&self, writes: Writes) -> Result<()> {
        self.try_write(writes).await.at(&self.store.endpoint)
    }

    async fn try_write(&self, writes: Writes) -> Result<(), EtcdError> {
        let holder = RangeRequest::oldest(&self.store.space.queue(&self.claim.name));
        let mut repeats = Repeats::default();
        loop {
            let version = self.version().await?;
            let write = TxnRequest::when([Compare::changed(&self.key, version)])
                .then(writes.0.clone())
                .otherwise([RequestOp::get(&self.key), holder.clone().into()]);
            let pending = self.versions.pending(version);
            let answer = self.store.link.ask(write).await;
            pending.run_if(answer.as_ref().is_err_and(EtcdError::may_come_late));
            let answer = answer?;
            if answer.succeeded {
                return Ok(());
            }
            // Nothing was done: the key was rewritten or renewed meanwhile.
            self.versions.learn(newer_version(&self.claim, answer)?);
            if !repeats.allows_another() {
                return Err(CallError::Voided(self.claim.name.clone()).into());
            }
        }
    }

    /// A version that no lost write names.
    async fn version(&self) -> Result<i64, EtcdError> {
        let (version, rewrite) = self.versions.latest().await;
        if rewrite.is_none() {
            return Ok(version);
        }
        let (_, version) = rewrite_key(&self.store, &self.claim).await?;
        self.versions.learn(version);
        Ok(version)
    }
}

fn created(claim: &Claim) -> i64 {
    claim.token.get().cast_signed()
}

/// Refuses a reader, because other readers rely on unchanged data. The key decides, not the claim: a downgrade gives it
/// a new version, so no earlier write passes.
fn unless_reader(claim: &Claim, held: KeyValue) -> Result<KeyValue, EtcdError> {
    match share_of(&held) {
        Share::Shared => Err(CallError::OnlyReads(claim.name.clone()).into()),
        _ => Ok(held),
    }
}

/// Why the claim is no longer valid.
fn refused(claim: &Claim, holder: Option<KeyValue>) -> EtcdError {
    let presented = claim.token.get();
    let highest = holder.map_or(0, |holder| holder.create_revision.cast_unsigned());
    match highest > presented {
        true => CallError::Stale(Stale { presented, highest }).into(),
        false => CallError::NotHeld(claim.name.clone()).into(),
    }
}

impl Etcd {
    /// The key that holds the lock, for writes that only its holder can make. Two round trips, once for each grant.
    ///
    /// Earlier abandoned writes of the same grant are then either done or never will be.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Lost`](crate::ErrorKind::Lost) when it is not held by this token any more, with [`Stale`] as its
    /// source if another owner was granted the lock; [`ErrorKind::Invalid`](crate::ErrorKind::Invalid) for a claim of
    /// another store, or of a reader; otherwise the cluster's error.
    ///
    /// # Cancel safety
    ///
    /// May be dropped at any time.
    pub async fn held_key(&self, claim: impl Into<Claim>) -> Result<HeldKey> {
        let (store, claim) = (self.store(), claim.into());
        let found = match claim.store == store.id() {
            true => find(&store.inner, claim).await,
            false => Err(CallError::OtherStore(claim.name, claim.store).into()),
        };
        found.at(&store.inner.endpoint)
    }
}

async fn find(store: &Arc<EtcdClient>, claim: Claim) -> Result<HeldKey, EtcdError> {
    let (key, version) = rewrite_key(store, &claim).await?;
    let versions = Arc::new(Versions::new(version, 0));
    Ok(HeldKey { store: Arc::clone(store), claim, key, versions })
}

/// Gives the holder's key a new version and changes nothing else. Returns key and version.
async fn rewrite_key(store: &EtcdClient, claim: &Claim) -> Result<(Vec<u8>, i64), EtcdError> {
    let is_claimed = |held: &KeyValue| {
        held.create_revision == created(claim) && owner_of(&held.key) == Some(claim.owner)
    };
    let first = store.first(Lane::Keeping, &claim.name).await?;
    let held = store.holder_from(&claim.name, first.clone(), &is_claimed).await?;
    let held = unless_reader(claim, held.ok_or_else(|| refused(claim, first))?)?;
    let holder = RangeRequest::oldest(&store.space.queue(&claim.name));
    let same = TxnRequest::when([Compare::changed(&held.key, held.mod_revision)])
        .then([RequestOp::change(&held.key, held.value)])
        .otherwise([RequestOp::get(&held.key), holder.into()]);
    let answer = store.link.ask(same).await?;
    match answer.succeeded {
        true => Ok((held.key, answer.revision())),
        // A new version voids the earlier writes, whoever has made it.
        false => Ok((held.key, newer_version(claim, answer)?)),
    }
}

/// The key's version, from a failed transaction that has read the key and then the earliest holder.
fn newer_version(claim: &Claim, answer: TxnResponse) -> Result<i64, EtcdError> {
    let mut found = answer.found();
    match found.next_one()?.filter(|own| own.create_revision == created(claim)) {
        Some(own) => Ok(unless_reader(claim, own)?.mod_revision),
        None => Err(refused(claim, found.next_one()?)),
    }
}
