//! A session: an etcd lease and its entries.

use std::{num::NonZeroU64, sync::Arc, time::Duration};

use super::{
    client::Inner,
    entry::{Entry, is_broken, moves},
    error::EtcdError,
    heartbeat::Alive,
    keys::{STANDS, owner_of},
    watches::{Broken, Haste},
    wire::{
        Compare, KeyValue, Keys, LeaseRevokeRequest, LeaseTimeToLiveRequest, RangeRequest,
        RequestOp, TxnRequest, TxnResponse,
    },
};
use crate::{
    ErrorKind, LockName, OwnerId, Result, Ttl,
    clock::{self, Instant},
    kit::{
        error::{At, StoreError},
        note::Note,
        on_drop::OnDrop,
        sessions::{Place, Session, Standing},
        versions::Versions,
    },
    runtime::rng,
    spi::Request,
};

/// How often a heartbeat is sent while the leader keeps changing.
const BEATS_MAX: u32 = 5;
/// The pause after a failed watch or check.
const PAUSE: Duration = Duration::from_millis(500);

/// A lease, and a key of its own that goes with it.
///
/// Each request for an entry names the version of that key. After a lost request the key is rewritten, so the lost
/// request does nothing if it arrives later.
#[derive(Debug)]
pub struct EtcdSession {
    store: Arc<Inner>,
    lease: i64,
    ttl: Ttl,
    key: Vec<u8>,
    /// The value of the key.
    kind: &'static [u8],
    /// The error of a full database, if the session has no lease for that reason.
    no_room: Option<Arc<EtcdError>>,
    alive: Arc<Alive>,
    versions: Arc<Versions<i64>>,
}

/// The result of a transaction that names a version of the session's key.
enum Shown {
    Done(TxnResponse),
    /// The version was right, but another condition failed.
    Not(TxnResponse),
    /// The version was an old one.
    Outdated,
}

impl EtcdSession {
    pub(super) fn new(store: Arc<Inner>, lease: i64, ttl: Ttl, kind: &'static [u8]) -> Self {
        let (key, alive) = (store.space.session(lease), Arc::new(Alive::new(lease, ttl)));
        Self { store, lease, ttl, key, kind, no_room: None, alive, versions: Arc::default() }
    }

    /// The same session, for a task that may outlive this.
    fn again(&self) -> Self {
        Self {
            store: Arc::clone(&self.store),
            key: self.key.clone(),
            alive: Arc::clone(&self.alive),
            versions: Arc::clone(&self.versions),
            no_room: self.no_room.clone(),
            ..*self
        }
    }

    async fn ask(&self, txn: TxnRequest) -> Result<TxnResponse, EtcdError> {
        self.store.batches.ask(txn).await
    }

    /// Runs `txn` if the session's key has the known version. Rewrites the key if a lost request may still arrive.
    async fn show(&self, mut txn: TxnRequest, line: &Keys) -> Result<Shown, EtcdError> {
        let (version, anew) = self.versions.latest().await;
        let pending = self.versions.pending(version);
        txn.compare.push(Compare::changed(&self.key, version));
        let write = || RequestOp::put(&self.key, self.kind.to_vec(), self.lease);
        txn.success.extend(anew.as_ref().map(|_| write()));
        txn.failure.push(RequestOp::get(&self.key));
        let answer = self.store.batches.enter(txn, line).await;
        pending.run_if(answer.as_ref().is_err_and(EtcdError::may_come_late));
        let answer = answer?;
        if answer.succeeded {
            if anew.is_some() {
                self.versions.learn(answer.revision());
            }
            return Ok(Shown::Done(answer));
        }
        match answer.clone().found().last_one()? {
            Some(key) if key.mod_revision != version => {
                self.versions.learn(key.mod_revision);
                Ok(Shown::Outdated)
            }
            None if version != 0 => Err(EtcdError::SessionEnded),
            _ => Ok(Shown::Not(answer)),
        }
    }

    async fn try_enter(&self, request: &Request) -> Result<Option<(Entry, Place)>, EtcdError> {
        let line = self.store.space.line(request.name());
        let key = self.store.space.place(request.name(), self.lease, request.owner());
        let note = self.store.notes.of(request.identity());
        let mut compares = vec![Compare::created(&key, 0)];
        if !request.is_waiting() {
            compares.push(Compare::none_of(&line));
        }
        let enter = TxnRequest::when(compares)
            .then([
                RequestOp::put(&key, note.to_vec(), self.lease),
                RangeRequest::last_made(&line, 2).into(),
            ])
            .otherwise([RequestOp::get(&key)]);
        loop {
            match self.show(enter.clone(), &line).await? {
                Shown::Done(answer) => {
                    let mut entry = Entry::made((&key, self.lease), answer.revision(), note)?;
                    let before = answer.found().next_all()?.into_iter().nth(1);
                    let place = entry.behind(before);
                    return Ok(Some((entry, place)));
                }
                Shown::Not(answer) => {
                    let Some(own) = answer.found().next_one()? else { return Ok(None) };
                    let mut entry = Entry::new(own)?;
                    let place = self.find(&mut entry).await?;
                    return Ok(Some((entry, place)));
                }
                Shown::Outdated => {}
            }
        }
    }

    /// Proves that the entry exists in this session, and finds its predecessor, in one step. A holder reads only its
    /// own key: a range read scans every key that was ever in the queue.
    async fn find(&self, entry: &mut Entry) -> Result<Place, EtcdError> {
        let look = match entry.is_first {
            true => RangeRequest::one(&entry.key),
            false => RangeRequest {
                max_create_revision: entry.created(),
                ..RangeRequest::last_made(&entry.line(), 2)
            },
        };
        let found = self.ask(TxnRequest::read(look)).await?.found().next_all()?;
        let mut found = found.into_iter();
        let is_ours = |own: &KeyValue| {
            (&*own.key, own.create_revision, own.lease)
                == (&*entry.key, entry.created(), self.lease)
        };
        let Some(own) = found.next().filter(is_ours) else { return Ok(Place::Gone) };
        let place = entry.behind(found.next());
        entry.saw(own.mod_revision, &own.value);
        Ok(if is_broken(&entry.note) { Place::Gone } else { place })
    }

    /// Watches the predecessor, then checks that it had not gone before.
    async fn await_turn(&self, entry: &mut Entry) -> Result<Place, EtcdError> {
        let Some(before) = entry.before.clone() else { return self.find(entry).await };
        let watch = self.store.watches.of(&before, Haste::Waiter).await;
        let place = self.find(entry).await?;
        if place != Place::Behind || entry.before.as_ref() != Some(&before) {
            return Ok(place);
        }
        let Ok(mut watch) = watch else {
            clock::sleep(rng::jitter(PAUSE)).await;
            return Ok(place);
        };
        // A broken watch is handled alike: a new one follows this read.
        let (Ok(()) | Err(Broken)) = watch.gone().await;
        self.find(entry).await
    }

    /// Removes the entry unless it has moved since it was read. A rewrite or a break does not prevent that.
    async fn remove(&self, entry: &Entry) -> Result<bool, EtcdError> {
        let mut changed = entry.changed;
        loop {
            let answer = self.ask(TxnRequest::remove(&entry.key, changed)).await?;
            if answer.succeeded {
                return Ok(true);
            }
            let is_ours =
                |own: &KeyValue| own.lease == self.lease && moves(&own.value) == moves(&entry.note);
            match answer.found().next_one()?.filter(is_ours) {
                Some(own) => changed = own.mod_revision,
                None => return Ok(false),
            }
        }
    }

    async fn remove_all(&self, name: &LockName, owner: OwnerId) -> Result<bool, EtcdError> {
        let line = self.store.space.line(name);
        let mut was_there = false;
        for found in self.settled(&line).await? {
            if found.lease == self.lease && owner_of(&found.key) == Some(owner) {
                let entry = Entry::new(found)?;
                was_there |= self.remove(&entry).await?;
            }
        }
        Ok(was_there)
    }

    /// Reads a queue at a point after which no lost request can change it.
    async fn settled(&self, line: &Keys) -> Result<Vec<KeyValue>, EtcdError> {
        let read = TxnRequest::read(RangeRequest::all(line));
        loop {
            // Avoid a write: the database may be full.
            if !self.versions.is_doubtful() {
                return self.ask(read).await?.found().next_all();
            }
            if let Shown::Done(answer) = self.show(read.clone(), line).await? {
                return answer.found().next_all();
            }
        }
    }

    /// The first entry, if it is the owner's and not broken.
    async fn find_held(&self, name: &LockName, owner: OwnerId) -> Result<Option<Entry>, EtcdError> {
        let line = self.store.space.line(name);
        let read = TxnRequest::read(RangeRequest::first_made(&line));
        let first = self.ask(read).await?.found().next_one()?;
        let is_held =
            |first: &KeyValue| owner_of(&first.key) == Some(owner) && !is_broken(&first.value);
        let held = first.filter(is_held).map(Entry::new).transpose()?;
        Ok(held.map(|held| Entry { may_stand: held.lease != self.lease, is_first: true, ..held }))
    }

    /// The same, with the TTL of its lease.
    async fn find_standing(
        &self,
        name: &LockName,
        owner: OwnerId,
    ) -> Result<Option<Standing<Entry>>, EtcdError> {
        let Some(entry) = self.find_held(name, owner).await? else { return Ok(None) };
        if entry.lease == self.lease {
            return Ok(Some(Standing { entry, ttl: self.ttl }));
        }
        let about = self.store.link.ask(LeaseTimeToLiveRequest { id: entry.lease }).await?;
        // If the lease has just ended, so has the entry.
        let ttl = u64::try_from(about.granted_ttl).ok().and_then(|ttl| Ttl::secs(ttl).ok());
        Ok(ttl.map(|ttl| Standing { entry, ttl }))
    }

    async fn take_over(&self, entry: &mut Entry) -> Result<bool, EtcdError> {
        let mut note = Note::read(&entry.note).unwrap_or_default();
        note.moves = note.moves.wrapping_add(1);
        let (note, line) = (note.to_bytes(), entry.line());
        let take = TxnRequest::when([Compare::changed(&entry.key, entry.changed)])
            .then([RequestOp::put(&entry.key, note.clone(), self.lease)]);
        loop {
            let moving =
                OnDrop::new(|| self.store.link.home.spawn(self.again().stay_behind(line.clone())));
            let shown = self.show(take.clone(), &line).await;
            moving.run_if(shown.as_ref().is_err_and(EtcdError::may_come_late));
            match shown? {
                Shown::Done(answer) => {
                    if std::mem::take(&mut entry.may_stand) {
                        self.store.end_if_it_stands(entry.lease);
                    }
                    (entry.lease, entry.changed) = (self.lease, answer.revision());
                    entry.note = note.into();
                    return Ok(true);
                }
                Shown::Not(_) => return Ok(false),
                Shown::Outdated => {}
            }
        }
    }

    /// An abandoned move could arrive just before this lease ends, and the keeper would notice too late. So this blocks
    /// the move, and restarts the TTL in case it was done.
    async fn stay_behind(self, line: Keys) {
        let end = Instant::now() + self.ttl.get();
        while Instant::now() < end {
            let stays = async {
                self.settled(&line).await?;
                self.show_life().await
            };
            // Nothing comes into a lease that has ended.
            if stays.await.map_or_else(|error| error.kind() == ErrorKind::Lost, |_| true) {
                return;
            }
            clock::sleep(rng::jitter(PAUSE)).await;
        }
    }

    async fn take_any(&self, name: &LockName, owner: OwnerId) -> Result<Option<Entry>, EtcdError> {
        loop {
            let Some(mut entry) = self.find_held(name, owner).await? else { return Ok(None) };
            if self.take_over(&mut entry).await? {
                return Ok(Some(entry));
            }
        }
    }

    /// Whether the session's key exists or was never created, and the Raft term of that answer.
    async fn lives(&self) -> Result<(bool, u64), EtcdError> {
        let version = self.versions.newest();
        let answer = self.store.link.ask(RangeRequest::one(&self.key)).await?;
        let term = answer.header.unwrap_or_default().raft_term;
        Ok((version == 0 || answer.one().is_some(), term))
    }

    /// A deposed leader may answer a heartbeat that is then forgotten. So a read must confirm the same term.
    async fn show_life(&self) -> Result<Instant, EtcdError> {
        for _ in 0..BEATS_MAX {
            let kept = self.alive.show(&self.store.link).await?;
            let (lives, term) = self.lives().await?;
            if !lives {
                return Err(EtcdError::SessionEnded);
            }
            if kept.term == term {
                return Ok(kept.since);
            }
        }
        Err(EtcdError::Leaders)
    }

    /// A session for a full database. A lock that it renews stays in its old lease.
    pub(super) fn without_lease(store: Arc<Inner>, ttl: Ttl, why: EtcdError) -> Self {
        let mut session = Self::new(store, 0, ttl, STANDS);
        session.no_room = Some(Arc::new(why));
        session
    }

    /// Restarts the TTL of the lock's current lease. That must be a detached lease of the same length.
    async fn stay(&self, entry: &Entry, no_room: &Arc<EtcdError>) -> Result<bool, EtcdError> {
        let link = &self.store.link;
        let key = self.store.space.session(entry.lease);
        let stands =
            link.ask(RangeRequest::one(&key)).await?.one().is_some_and(|it| it.value == STANDS);
        let sent = Instant::now();
        if stands && Alive::new(entry.lease, self.ttl).show(link).await?.since >= sent {
            return Ok(true);
        }
        Err(EtcdError::Shared(Arc::clone(no_room)))
    }
}

impl Session for EtcdSession {
    type Entry = Entry;

    fn ttl(&self) -> Ttl {
        self.ttl
    }

    async fn beat(&self) -> Result<Instant> {
        if self.no_room.is_some() {
            return Ok(Instant::now());
        }
        self.show_life().await.at(&self.store.place)
    }

    async fn ended(&self) {
        // The session has no entries before it has its key.
        self.versions.first().await;
        loop {
            let watch = self.store.watches.of(&self.key, Haste::None).await;
            let lives = self.lives().await;
            let has_ended = match watch {
                _ if matches!(lives, Ok((false, _))) => true,
                Ok(mut watch) if lives.is_ok() => watch.gone().await.is_ok(),
                _ => false,
            };
            if has_ended {
                return;
            }
            clock::sleep(rng::jitter(PAUSE)).await;
        }
    }

    async fn enter(&self, request: &Request) -> Result<Option<(Entry, Place)>> {
        self.try_enter(request).await.at(&self.store.place)
    }

    async fn look(&self, entry: &mut Entry) -> Result<Place> {
        self.find(entry).await.at(&self.store.place)
    }

    async fn news(&self, entry: &mut Entry) -> Result<Place> {
        self.await_turn(entry).await.at(&self.store.place)
    }

    fn number(&self, entry: &Entry) -> NonZeroU64 {
        entry.number
    }

    async fn leave(&self, entry: &Entry) -> Result<bool> {
        self.remove(entry).await.at(&self.store.place)
    }

    async fn withdraw(&self, name: &LockName, owner: OwnerId) -> Result<bool> {
        self.remove_all(name, owner).await.at(&self.store.place)
    }

    async fn adopt(&self, name: &LockName, owner: OwnerId) -> Result<Option<Entry>> {
        self.take_any(name, owner).await.at(&self.store.place)
    }

    async fn held(&self, name: &LockName, owner: OwnerId) -> Result<Option<Standing<Entry>>> {
        self.find_standing(name, owner).await.at(&self.store.place)
    }

    async fn take(&self, entry: &mut Entry) -> Result<bool> {
        let taken = match &self.no_room {
            Some(no_room) => self.stay(entry, no_room).await,
            None => self.take_over(entry).await,
        };
        taken.at(&self.store.place)
    }

    async fn close(&self) {
        if self.no_room.is_some() {
            return;
        }
        if let Err(error) = self.store.link.ask(LeaseRevokeRequest { id: self.lease }).await {
            tell!(debug, %error, "etcd: a session was not closed; its TTL ends it");
        }
    }
}
