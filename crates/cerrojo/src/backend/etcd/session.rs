//! A session: an etcd lease and its entries.

use std::{
    num::NonZeroU64,
    ops::Range,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use super::{
    batch::Lane,
    client::EtcdClient,
    entry::{Entry, is_broken, moved_once_more, moves, share_of},
    error::{CallError, EtcdError},
    heartbeat::Heartbeat,
    keys::{DETACHED, is_made_in, owner_of},
    own_keys::OwnKeys,
    watches::{Subject, Urgency},
    wire::{
        Compare, KeyValue, Keys, LeaseRevokeRequest, LeaseTimeToLiveRequest, RangeRequest,
        RequestOp, TxnRequest, TxnResponse,
    },
};
use crate::{
    ErrorKind, LockName, OwnerId, Result, Share, Ttl,
    clock::{self, Instant},
    net::{
        error::{At, StoreError},
        late_requests::Versions,
    },
    runtime::{on_drop::OnDrop, rng},
    sessions::{Dismissal, FoundEntry, HeldEntry, Outlook, Position, Session, Swap, count_holders},
    spi::{Admission, Load, Request, note::Note, other_total},
};

/// With the servers' lease checkpoints, a lease that is longer than this keeps its remaining time through an election.
const CHECKPOINTS_AFTER: Duration = Duration::from_mins(5);
/// How often a heartbeat is sent while the leader keeps changing.
const BEATS_MAX: u32 = 5;
/// How often an entry is read while it keeps leaving the lease that the read has shown.
const READS_MAX: u32 = 5;
/// The pause before a failed watch or check is retried. A session's watch is retried until the session ends.
pub(super) const PAUSE: Duration = Duration::from_millis(500);

/// A lease, and a key of its own that goes with it.
///
/// Each request for an entry names the version of that key. After a lost request the key is rewritten, so the lost
/// request does nothing if it arrives later.
#[derive(Debug)]
pub struct EtcdSession {
    pub(super) store: Arc<EtcdClient>,
    pub(super) lease: i64,
    ttl: Ttl,
    key: Vec<u8>,
    /// The value of the key.
    kind: &'static [u8],
    /// The error of a full database, if the session has no lease for that reason.
    no_room: Option<Arc<EtcdError>>,
    heartbeat: Arc<Heartbeat>,
    versions: Arc<Versions<i64>>,
    own_keys: Arc<OwnKeys>,
    /// Whether etcd has refused a transaction because the session has ended.
    has_ended: Arc<AtomicBool>,
}

/// The result of a transaction that names a version of the session's key.
enum Versioned {
    Done(TxnResponse),
    /// The version was right, but another condition failed.
    Not(TxnResponse),
    /// The version was an old one.
    Outdated(TxnResponse),
}

impl EtcdSession {
    pub(super) fn new(store: Arc<EtcdClient>, lease: i64, ttl: Ttl, kind: &'static [u8]) -> Self {
        let (key, heartbeat) = (store.space.session(lease), Arc::new(Heartbeat::new(lease, ttl)));
        let (versions, own_keys, has_ended) = Default::default();
        Self {
            store,
            lease,
            ttl,
            key,
            kind,
            no_room: None,
            heartbeat,
            versions,
            own_keys,
            has_ended,
        }
    }

    /// A second handle of this session, for a task that may outlive `self`.
    fn again(&self) -> Self {
        Self {
            store: Arc::clone(&self.store),
            key: self.key.clone(),
            heartbeat: Arc::clone(&self.heartbeat),
            versions: Arc::clone(&self.versions),
            own_keys: Arc::clone(&self.own_keys),
            has_ended: Arc::clone(&self.has_ended),
            no_room: self.no_room.clone(),
            ..*self
        }
    }

    /// Runs `txn` if the session's key has the known version. Rewrites the key if a lost request may still arrive.
    async fn ask_versioned(
        &self,
        lane: Lane,
        mut txn: TxnRequest,
        queue: &Keys,
    ) -> Result<Versioned, EtcdError> {
        let (version, rewrite) = self.versions.latest().await;
        // The key of such a session is never rewritten, so all its waiters would ask in turn.
        if self.has_ended.load(Ordering::Acquire) {
            return Err(CallError::SessionEnded.into());
        }
        // A rewrite would void the requests that it passes. None waits for a key that is not there yet.
        let lane = if rewrite.is_some() && version != 0 { Lane::Asking } else { lane };
        let pending = self.versions.pending(version);
        txn.compare.push(Compare::changed(&self.key, version));
        let write = || RequestOp::put(&self.key, self.kind.to_vec(), self.lease);
        txn.success.extend(rewrite.as_ref().map(|_| write()));
        txn.failure.push(RequestOp::get(&self.key));
        let answer = self.store.batches.enter(lane, txn, queue).await;
        pending.run_if(answer.as_ref().is_err_and(EtcdError::may_come_late));
        // A full database may write first, and then refuse.
        if rewrite.is_some()
            && answer.as_ref().is_err_and(EtcdError::is_database_full)
            && let Ok(Some(key)) = Box::pin(self.read(&self.key)).await
        {
            self.versions.learn(key.mod_revision);
        }
        let answer = answer.map_err(|error| self.noting_end(error))?;
        if answer.succeeded {
            if rewrite.is_some() {
                self.versions.learn(answer.revision());
            }
            return Ok(Versioned::Done(answer));
        }
        match answer.clone().found().last_one()? {
            Some(key) if key.mod_revision != version => {
                self.versions.learn(key.mod_revision);
                Ok(Versioned::Outdated(answer))
            }
            None if version != 0 => Err(self.noting_end(CallError::SessionEnded.into())),
            _ => Ok(Versioned::Not(answer)),
        }
    }

    fn noting_end(&self, error: EtcdError) -> EtcdError {
        self.has_ended.fetch_or(error.kind() == ErrorKind::Lost, Ordering::AcqRel);
        error
    }

    /// The conditions under which a queue has no entry but `known`. `skips_own`: [`OwnKeys`] vouches for this session's part of it.
    fn is_vacant(&self, name: &LockName, known: Option<&Entry>, skips_own: bool) -> Vec<Compare> {
        let (space, queue) = (&self.store.space, self.store.space.queue(name));
        let is_vacant = |part: &Keys| {
            let known = known.filter(|known| part.contains(&known.key));
            Compare::all_created(part, known.map_or(0, Entry::created))
        };
        match skips_own {
            true => queue.around(space.made_in(name, self.lease)).iter().map(is_vacant).collect(),
            false => vec![is_vacant(&queue)],
        }
    }

    /// The position of an entry that was made in a [vacant](Self::is_vacant) queue.
    async fn position_if_vacant(
        &self,
        entry: &mut Entry,
        skips_own: bool,
    ) -> Result<Position, EtcdError> {
        if skips_own && !self.own_keys.has_stayed_alone(&entry.queue()) {
            return Box::pin(self.position(entry)).await;
        }
        entry.outlook = Outlook::holding();
        Ok(Position::First)
    }

    /// Counts a deletion that this session has made.
    fn note_removal(&self, entry: &Entry) {
        if is_made_in(&entry.key, self.lease) {
            self.own_keys.remove(&entry.queue());
        }
    }

    async fn try_enter(&self, request: &Request) -> Result<Option<(Entry, Position)>, EtcdError> {
        let queue = self.store.space.queue(request.name());
        let share = request.share();
        let key = self.store.space.entry(request.name(), (self.lease, share), request.owner());
        let note = self.store.notes.of(request);
        let is_try = share.is_exclusive() && !request.is_waiting();
        let skips_own = share.is_exclusive() && self.own_keys.add(&queue, 0);
        let mut enter = TxnRequest::when([Compare::created(&key, 0)])
            .then([RequestOp::put(&key, note.to_vec(), self.lease)])
            .otherwise([RequestOp::get(&key)]);
        match is_try {
            true => enter.compare.extend(self.is_vacant(request.name(), None, skips_own)),
            false => enter.success.push(Entry::deciding(&queue, share).into()),
        }
        loop {
            let outcome = match self.ask_versioned(Lane::Asking, enter.clone(), &queue).await {
                Err(full) if full.is_database_full() => {
                    let found = Box::pin(self.reenter_without_room(&key)).await;
                    // Only the first error says that the entry may have been written.
                    return found.ok().flatten().map(Some).ok_or(full);
                }
                outcome => outcome?,
            };
            match outcome {
                Versioned::Done(answer) => {
                    let mut entry =
                        Entry::made((&key, self.lease), answer.revision(), (share, note))?;
                    let position = match is_try {
                        true => self.position_if_vacant(&mut entry, skips_own).await?,
                        false => entry.behind(answer.found().next_all()?.into_iter().skip(1)),
                    };
                    return Ok(Some((entry, position)));
                }
                Versioned::Not(answer) => {
                    let Some(own) = answer.found().next_one()? else {
                        if share.is_exclusive() {
                            self.own_keys.remove(&queue);
                        }
                        return Ok(None);
                    };
                    // A renewal by the owner id has moved the lock, and promised it to its caller.
                    if own.lease != self.lease && self.holds(request.name(), &key).await? {
                        return Ok(None);
                    }
                    // A transaction that fails rewrites nothing. So a lost one could make the entry again after its release.
                    if self.versions.has_lost_request() {
                        Box::pin(self.settled(Lane::Asking, &queue, RangeRequest::one(&key)))
                            .await?;
                    }
                    let mut entry = Entry::new(own)?;
                    let position = self.position(&mut entry).await?;
                    return Ok(Some((entry, position)));
                }
                Versioned::Outdated(_) => {}
            }
        }
    }

    /// If others wait, the same transaction only removes the old entry.
    async fn swap_entries(&self, old: &Entry, next: &Request) -> Result<Swap<Entry>, EtcdError> {
        let (queue, note, share) = (old.queue(), self.store.notes.of(next), Share::Exclusive);
        let key = self.store.space.entry(next.name(), (self.lease, share), next.owner());
        let skips_own = self.own_keys.add(&queue, is_made_in(&old.key, self.lease).into());
        let mut swap = TxnRequest::when(self.is_vacant(next.name(), Some(old), skips_own))
            .then([RequestOp::delete(&old.key), RequestOp::put(&key, note.to_vec(), self.lease)])
            .otherwise([TxnRequest::remove(&old.key, old.changed).into()]);
        swap.compare.push(Compare::changed(&old.key, old.changed));
        match self.ask_versioned(Lane::Keeping, swap, &queue).await {
            Ok(Versioned::Done(answer)) => {
                self.note_removal(old);
                let mut entry = Entry::made((&key, self.lease), answer.revision(), (share, note))?;
                match self.position_if_vacant(&mut entry, skips_own).await? {
                    Position::First => Ok(Swap::To(entry)),
                    _ => self.remove(&entry).await.map(|_| Swap::Left),
                }
            }
            Ok(Versioned::Not(answer) | Versioned::Outdated(answer)) => {
                self.own_keys.remove(&queue);
                if !answer.parts().any(|removal| removal.succeeded) {
                    return Ok(Swap::Stays);
                }
                self.note_removal(old);
                Ok(Swap::Left)
            }
            // A release needs no room. But a full database may have executed what it refuses.
            Err(full) if full.is_database_full() => {
                self.read(&old.key).await.ok().flatten().map(|_| Swap::Stays).ok_or(full)
            }
            Err(error) => Err(error),
        }
    }

    /// Finds the entry of an earlier attempt, since a full database refuses [`Self::try_enter`] even if that would write nothing.
    async fn reenter_without_room(
        &self,
        key: &[u8],
    ) -> Result<Option<(Entry, Position)>, EtcdError> {
        // Until the session's key is known, nobody watches for its end.
        let is_usable = |own: &KeyValue| own.lease == self.lease && self.versions.newest() != 0;
        let Some(own) = self.read(key).await?.filter(is_usable) else { return Ok(None) };
        let mut entry = Entry::new(own)?;
        let position = self.position(&mut entry).await?;
        Ok(Some((entry, position)))
    }

    async fn read(&self, key: &[u8]) -> Result<Option<KeyValue>, EtcdError> {
        Ok(self.store.link.ask(RangeRequest::one(key)).await?.one())
    }

    /// What the queue says to a request for a share, before that has an entry. A condition cannot add up shares.
    async fn admission(&self, request: &Request) -> Result<Admission, EtcdError> {
        let queue = self.store.space.queue(request.name());
        let entries = self.store.link.ask(RangeRequest::youngest(&queue, 0)).await?.kvs;
        if entries.iter().any(|entry| owner_of(&entry.key) == Some(request.owner())) {
            return Ok(Admission::Enter);
        }
        Ok(entries.iter().rev().map(share_of).collect::<Load>().admits(request.share()))
    }

    async fn holds(&self, name: &LockName, key: &[u8]) -> Result<bool, EtcdError> {
        Ok(self.store.holder(name, &|holder| *holder.key == *key).await?.is_some())
    }

    /// Removes the entry unless it has moved since it was read. A rewrite or a break does not prevent that.
    async fn remove(&self, entry: &Entry) -> Result<bool, EtcdError> {
        let mut changed = entry.changed;
        loop {
            let answer = self
                .store
                .batches
                .ask(entry.lane(), TxnRequest::remove(&entry.key, changed))
                .await?;
            if answer.succeeded {
                self.note_removal(entry);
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
        let queue = self.store.space.queue(name);
        let all = || RangeRequest::all(&queue);
        let (entries, outcome) = match self.settled(Lane::Asking, &queue, all()).await {
            // A lost request may still make an entry. Those that are there must not block the queue meanwhile.
            Err(full) if full.is_database_full() => {
                (self.store.link.ask(all()).await?.kvs, Err(full))
            }
            entries => (entries?, Ok(())),
        };
        let mut was_there = false;
        for found in entries {
            if found.lease == self.lease && owner_of(&found.key) == Some(owner) {
                let entry = Entry::new(found)?;
                was_there |= self.remove(&entry).await?;
            }
        }
        outcome.map(|()| was_there)
    }

    /// Reads from a queue at a point after which no lost request can change it.
    async fn settled(
        &self,
        lane: Lane,
        queue: &Keys,
        read: RangeRequest,
    ) -> Result<Vec<KeyValue>, EtcdError> {
        let read = TxnRequest::read(read);
        loop {
            // Avoid a write: the database may be full.
            if !self.versions.has_lost_request() {
                return self.store.batches.ask(lane, read).await?.found().next_all();
            }
            if let Versioned::Done(answer) = self.ask_versioned(lane, read.clone(), queue).await? {
                return answer.found().next_all();
            }
        }
    }

    /// The owner's earliest entry, and whether it holds, from one read of the queue.
    async fn earliest(
        &self,
        name: &LockName,
        owner: OwnerId,
    ) -> Result<Option<(KeyValue, bool)>, EtcdError> {
        let read = RangeRequest::youngest(&self.store.space.queue(name), 0);
        let entries = self.store.link.ask(read).await?.kvs;
        let holders = count_holders(entries.iter().rev().map(share_of));
        let mut entries = entries.into_iter().rev().enumerate();
        let own = entries.find(|(_, entry)| owner_of(&entry.key) == Some(owner));
        Ok(own.map(|(at, own)| (own, at < holders)))
    }

    /// The owner's entry, if it holds and is not broken.
    async fn find_held(&self, name: &LockName, owner: OwnerId) -> Result<Option<Entry>, EtcdError> {
        let is_own = |it: &KeyValue| owner_of(&it.key) == Some(owner) && !is_broken(&it.value);
        let held = self.store.holder(name, &is_own).await?.map(Entry::new).transpose()?;
        Ok(held.map(|held| Entry {
            may_be_detached: held.lease != self.lease,
            outlook: Outlook::holding(),
            ..held
        }))
    }

    /// As [`Self::find_held`], with the TTL of the entry's lease.
    async fn find_with_ttl(
        &self,
        name: &LockName,
        owner: OwnerId,
    ) -> Result<Option<HeldEntry<Entry>>, EtcdError> {
        for _ in 0..READS_MAX {
            let Some(entry) = self.find_held(name, owner).await? else { return Ok(None) };
            if entry.lease == self.lease {
                return Ok(Some(HeldEntry { entry, ttl: self.ttl }));
            }
            let state = self.store.link.ask(LeaseTimeToLiveRequest { id: entry.lease }).await?;
            let ttl = u64::try_from(state.granted_ttl).ok().and_then(|ttl| Ttl::secs(ttl).ok());
            // A lease that has just ended proves no loss: a renewal revokes the lease that the entry has left.
            if let Some(ttl) = ttl {
                return Ok(Some(HeldEntry { entry, ttl }));
            }
        }
        Err(CallError::KeptMoving(name.clone()).into())
    }

    /// `is_first`: a further condition, under which the entry holds.
    async fn take_over(
        &self,
        entry: &mut Entry,
        is_first: Option<Compare>,
    ) -> Result<bool, EtcdError> {
        let (note, queue) = (moved_once_more(&entry.note), entry.queue());
        let lane = if is_first.is_some() { Lane::Keeping } else { entry.lane() };
        let take = TxnRequest::when(
            is_first.into_iter().chain([Compare::changed(&entry.key, entry.changed)]),
        )
        .then([RequestOp::put(&entry.key, note.clone(), self.lease)]);
        loop {
            let moving = OnDrop::new(|| {
                self.store.link.runtime.spawn(self.again().settle_lost_move(queue.clone()));
            });
            let outcome = self.ask_versioned(lane, take.clone(), &queue).await;
            moving.run_if(outcome.as_ref().is_err_and(EtcdError::may_come_late));
            match outcome? {
                Versioned::Done(answer) => {
                    if std::mem::take(&mut entry.may_be_detached) {
                        self.store.revoke_if_detached(entry.lease);
                    }
                    (entry.lease, entry.changed) = (self.lease, answer.revision());
                    entry.note = note.into();
                    return Ok(true);
                }
                Versioned::Not(_) => return Ok(false),
                Versioned::Outdated(_) => {}
            }
        }
    }

    /// The time left of a detached lease. It is a range, because etcd rounds down to whole seconds.
    async fn time_left_in(&self, lease: i64) -> Result<Option<Range<Duration>>, EtcdError> {
        // A full database takes neither a move nor a touch.
        if self.no_room.is_some() || !self.is_detached(lease).await? {
            return Ok(None);
        }
        let state = self.store.link.ask(LeaseTimeToLiveRequest { id: lease }).await?;
        // A leader that is just being replaced may answer with centuries.
        let left = u64::try_from(state.ttl).ok().filter(|_| state.ttl <= state.granted_ttl);
        Ok(left.map(|left| Duration::from_secs(left)..Duration::from_secs(left + 1)))
    }

    async fn is_detached(&self, lease: i64) -> Result<bool, EtcdError> {
        let session = self.read(&self.store.space.session(lease)).await?;
        Ok(session.is_some_and(|it| it.value == DETACHED))
    }

    async fn rewrite(&self, entry: &mut Entry) -> Result<bool, EtcdError> {
        let note = moved_once_more(&entry.note);
        let rewrite = TxnRequest::when([Compare::changed(&entry.key, entry.changed)])
            .then([RequestOp::change(&entry.key, note.clone())]);
        let answer = self.store.batches.ask(entry.lane(), rewrite).await?;
        if answer.succeeded {
            entry.saw(answer.revision(), &note);
        }
        Ok(answer.succeeded)
    }

    /// An abandoned move could arrive just before this lease ends, and the keeper would notice too late. So this blocks
    /// the move, and restarts the TTL in case it was done. A failure is retried after [`PAUSE`], for one TTL.
    async fn settle_lost_move(self, queue: Keys) {
        let end = Instant::now() + self.ttl.get();
        while Instant::now() < end {
            let stays = async {
                self.settled(Lane::Keeping, &queue, RangeRequest::all(&queue)).await?;
                self.send_heartbeat().await
            };
            // Nothing comes into a lease that has ended.
            if stays.await.map_or_else(|error| error.kind() == ErrorKind::Lost, |_| true) {
                return;
            }
            clock::sleep(rng::jitter(PAUSE)).await;
        }
    }

    async fn adopt_held(
        &self,
        name: &LockName,
        owner: OwnerId,
    ) -> Result<Option<Entry>, EtcdError> {
        loop {
            let Some(mut entry) = self.find_held(name, owner).await? else { return Ok(None) };
            if self.take_over(&mut entry, None).await? {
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

    /// A deposed leader may answer a heartbeat that is then forgotten. So a read must confirm the same term. The read
    /// also reveals a revoked lease, which can answer heartbeats before 3.4.38, 3.5.23 and 3.6.5.
    ///
    /// Both leave together, and may be served in any order. A leader of a later term took office after the read was sent,
    /// and restarted the TTL then. With lease checkpoints it does not restart a long TTL, so there the read comes second.
    async fn send_heartbeat(&self) -> Result<Instant, EtcdError> {
        for _ in 0..BEATS_MAX {
            let sent = Instant::now();
            let heartbeat = self.heartbeat.send(&self.store.link);
            let (confirmed, read) = match self.ttl.get() > CHECKPOINTS_AFTER {
                true => (Ok(heartbeat.await?), self.lives().await),
                false => tokio::join!(heartbeat, self.lives()),
            };
            let (confirmed, (lives, term)) = (confirmed?, read?);
            if !lives {
                return Err(CallError::SessionEnded.into());
            }
            if confirmed.term == term {
                return Ok(confirmed.since.min(sent));
            }
        }
        Err(EtcdError::Leaders)
    }

    /// A session for a full database. A lock that it renews stays in its old lease.
    pub(super) fn without_lease(store: Arc<EtcdClient>, ttl: Ttl, why: EtcdError) -> Self {
        let mut session = Self::new(store, 0, ttl, DETACHED);
        session.no_room = Some(Arc::new(why));
        session
    }

    /// Restarts the TTL of the lock's current lease. That must be a detached lease of the same length.
    async fn renew_in_place(
        &self,
        entry: &Entry,
        no_room: &Arc<EtcdError>,
    ) -> Result<bool, EtcdError> {
        let (link, is_detached) = (&self.store.link, self.is_detached(entry.lease).await?);
        let sent = Instant::now();
        if is_detached && Heartbeat::new(entry.lease, self.ttl).send(link).await?.since >= sent {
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
        self.send_heartbeat().await.at(&self.store.endpoint)
    }

    async fn ended(&self) {
        // The session has no entries before it has its key.
        self.versions.first().await;
        loop {
            let watch =
                self.store.watches.of(&Subject::deletion_of(&self.key), Urgency::None).await;
            let lives = self.lives().await;
            let has_ended = match watch {
                _ if matches!(lives, Ok((false, _))) => true,
                Ok(mut watch) if lives.is_ok() => watch.event().await.is_ok(),
                _ => false,
            };
            if has_ended {
                return;
            }
            clock::sleep(rng::jitter(PAUSE)).await;
        }
    }

    async fn enter(&self, request: &Request) -> Result<Option<(Entry, Position)>> {
        if !request.share().is_exclusive() && !request.is_waiting() {
            match Box::pin(self.admission(request)).await.at(&self.store.endpoint)? {
                Admission::Enter => {}
                Admission::Wait => return Ok(None),
                Admission::OtherTotal(total) => {
                    return Err(other_total(request.name(), request.share(), total));
                }
            }
        }
        self.try_enter(request).await.at(&self.store.endpoint)
    }

    async fn find(&self, name: &LockName, owner: OwnerId) -> Result<Option<FoundEntry<Entry>>> {
        let found = self.earliest(name, owner).await.at(&self.store.endpoint)?;
        let Some((own, holds)) = found else { return Ok(None) };
        Ok(Some(match FoundEntry::unless_waiting(&own.value, holds) {
            Some(found) => found,
            None => FoundEntry::Waiting(Entry::new(own).at(&self.store.endpoint)?),
        }))
    }

    async fn has_earlier(&self, name: &LockName, owner: OwnerId, entry: &Entry) -> Result<bool> {
        let found = self.earliest(name, owner).await.at(&self.store.endpoint)?;
        Ok(found.is_some_and(|(own, _)| own.create_revision < entry.created()))
    }

    async fn look(&self, entry: &mut Entry) -> Result<Position> {
        self.position(entry).await.at(&self.store.endpoint)
    }

    async fn news(&self, entry: &mut Entry) -> Result<Position> {
        match self.turn(entry).await? {
            Some(position) => Ok(position),
            None => self.look(entry).await,
        }
    }

    fn prepares_grant(&self, _: &Entry) -> bool {
        true
    }

    async fn turn(&self, entry: &mut Entry) -> Result<Option<Position>> {
        self.wait_for_change(entry).await.at(&self.store.endpoint)
    }

    async fn take_first(&self, entry: &mut Entry, _: &Request) -> Result<bool> {
        let is_first = Compare::none_older(&entry.queue(), entry.created());
        let is_taken = self.take_over(entry, Some(is_first)).await.at(&self.store.endpoint)?;
        if is_taken {
            entry.outlook = Outlook::holding();
        }
        Ok(is_taken)
    }

    fn dismissal(&self, entry: &Entry) -> Dismissal {
        Box::pin(Arc::clone(&self.store).until_dismissed(entry.key.clone()))
    }

    fn is_dismissed(&self, entry: &Entry) -> bool {
        Note::is_dismissal(&entry.note)
    }

    fn number(&self, entry: &Entry) -> NonZeroU64 {
        entry.number
    }

    fn version(&self, entry: &Entry) -> Option<u64> {
        Some(entry.changed.cast_unsigned())
    }

    fn share(&self, entry: &Entry) -> Share {
        entry.share
    }

    fn other_total(&self, entry: &Entry) -> Option<u32> {
        entry.outlook.other_total
    }

    async fn leave(&self, entry: &Entry) -> Result<bool> {
        self.remove(entry).await.at(&self.store.endpoint)
    }

    async fn swap(&self, entry: &Entry, next: &Request) -> Result<Swap<Entry>> {
        self.swap_entries(entry, next).await.at(&self.store.endpoint)
    }

    async fn withdraw(&self, name: &LockName, owner: OwnerId) -> Result<bool> {
        self.remove_all(name, owner).await.at(&self.store.endpoint)
    }

    async fn adopt(&self, name: &LockName, owner: OwnerId) -> Result<Option<Entry>> {
        self.adopt_held(name, owner).await.at(&self.store.endpoint)
    }

    async fn held(&self, name: &LockName, owner: OwnerId) -> Result<Option<HeldEntry<Entry>>> {
        self.find_with_ttl(name, owner).await.at(&self.store.endpoint)
    }

    async fn take(&self, entry: &mut Entry) -> Result<bool> {
        let taken = match &self.no_room {
            Some(no_room) => self.renew_in_place(entry, no_room).await,
            None => self.take_over(entry, None).await,
        };
        taken.at(&self.store.endpoint)
    }

    async fn time_left(&self, entry: &Entry) -> Result<Option<Range<Duration>>> {
        self.time_left_in(entry.lease).await.at(&self.store.endpoint)
    }

    async fn touch(&self, entry: &mut Entry) -> Result<bool> {
        self.rewrite(entry).await.at(&self.store.endpoint)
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
