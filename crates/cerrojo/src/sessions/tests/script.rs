//! A store of entries in memory, with scripted failures.

use std::{
    collections::BTreeMap,
    num::NonZeroU64,
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};

use tokio::sync::Notify;

use crate::{
    Error, ErrorKind, HolderInfo, LockName, OwnerId, Result, StoreId, Ttl,
    clock::{self, Instant},
    sessions::{FoundEntry, HeldEntry, Position, Session, SessionEnd, SessionStore, Swap},
    spi::{Break, Inspect, Request},
};

/// The time of a round trip.
pub(super) const TRIP: Duration = Duration::from_micros(100);
/// The time limit of a call that gets no answer.
pub(super) const CALL_LIMIT: Duration = Duration::from_secs(2);

#[derive(Clone, Debug, Default)]
pub(super) struct Script(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    state: Mutex<State>,
    changed: Notify,
}

#[derive(Debug, Default)]
struct State {
    entries: BTreeMap<u64, Entry>,
    sessions: BTreeMap<u64, Ttl>,
    last: u64,
    opened: usize,
    beats: usize,
    /// The last heartbeat of each session, if heartbeats are reused.
    last_beats: Option<BTreeMap<u64, Instant>>,
    /// How many moves were sent.
    takes: usize,
    /// How long the answers to an opening and to a heartbeat take.
    answers_after: (Duration, Duration),
    /// When each withdrawal was answered.
    withdrawals: Vec<Instant>,
    fails: bool,
    /// Only the sessions with this TTL fail.
    fails_in: Option<Ttl>,
    /// Only heartbeats fail, with this kind of error. `Lost` ends the session.
    beats_fail: Option<ErrorKind>,
    hangs: bool,
    is_silent: bool,
    loses_answer: bool,
    refuses_moves: bool,
    fails_to_open: bool,
    closes_late: bool,
    is_broken: bool,
    only_adopts: bool,
    has_versions: bool,
    tries_without_entry: bool,
    /// The weight of each entry.
    weight: usize,
    /// After the answer that is lost, nothing can be asked any more.
    ends_with_it: bool,
    delays_removal: bool,
    /// The entry whose removal is delayed.
    delayed: Option<u64>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Entry {
    name: LockName,
    owner: OwnerId,
    session: u64,
    /// The session that made the entry. An owner that asks again finds the entry by it.
    made_in: u64,
}

impl State {
    /// Whether this answer gets lost.
    fn loses_this(&mut self) -> bool {
        let is_lost = std::mem::take(&mut self.loses_answer);
        self.fails |= is_lost && std::mem::take(&mut self.ends_with_it);
        is_lost
    }

    /// The first entry of the queue, if it is the owner's.
    fn held(&mut self, name: &LockName, owner: OwnerId) -> Option<(u64, &mut Entry)> {
        let first = self.entries.iter_mut().find(|(_, entry)| entry.name == *name);
        first
            .filter(|(_, entry)| entry.owner == owner && !self.is_broken)
            .map(|(number, entry)| (*number, entry))
    }
}

#[derive(Debug)]
pub(super) struct ScriptedSession {
    script: Script,
    id: u64,
    ttl: Ttl,
}

impl Script {
    pub(super) fn fail(&self, fails: bool) {
        self.state().fails = fails;
    }

    pub(super) fn fail_in_sessions_of(&self, ttl: Ttl) {
        self.state().fails_in = Some(ttl);
    }

    pub(super) fn fail_heartbeats(&self, kind: ErrorKind) {
        self.state().beats_fail = Some(kind);
    }

    pub(super) fn hang(&self) {
        self.state().hangs = true;
    }

    /// No more notifications are sent.
    pub(super) fn be_silent(&self) {
        self.state().is_silent = true;
    }

    pub(super) fn lose_one_answer(&self) {
        self.state().loses_answer = true;
    }

    pub(super) fn fail_to_open_once(&self) {
        self.state().fails_to_open = true;
    }

    /// Later requests overtake the one that closes a session.
    pub(super) fn close_late(&self) {
        self.state().closes_late = true;
    }

    pub(super) fn answer_late(&self, opening: Duration, heartbeat: Duration) {
        self.state().answers_after = (opening, heartbeat);
    }

    /// A heartbeat serves for a twentieth of the TTL, as on ZooKeeper.
    pub(super) fn reuse_heartbeats(&self) {
        self.state().last_beats = Some(BTreeMap::new());
    }

    /// No lock is found by its owner id any more.
    pub(super) fn break_all(&self) {
        self.state().is_broken = true;
    }

    /// An entry's session serves as its version.
    pub(super) fn give_versions(&self) {
        self.state().has_versions = true;
    }

    /// `held` moves the lock, and `take` moves nothing.
    pub(super) fn only_adopt(&self) {
        self.state().only_adopts = true;
    }

    pub(super) fn try_without_entry(&self) {
        self.state().tries_without_entry = true;
    }

    pub(super) fn refuse_moves(&self) {
        self.state().refuses_moves = true;
    }

    pub(super) fn fail_from_one_answer_on(&self) {
        let mut state = self.state();
        (state.loses_answer, state.ends_with_it) = (true, true);
    }

    /// The next `leave` takes effect only at [`Self::deliver_removal`]. All calls after it fail.
    pub(super) fn fail_from_a_delayed_removal_on(&self) {
        self.state().delays_removal = true;
    }

    pub(super) fn deliver_removal(&self) {
        let mut state = self.state();
        let number = state.delayed.take().unwrap();
        state.entries.remove(&number);
    }

    pub(super) fn weigh(&self, weight: usize) {
        self.state().weight = weight;
    }

    /// The most entries in one session.
    pub(super) fn most_in_one(&self) -> usize {
        let state = self.state();
        let count = |id| state.entries.values().filter(|entry| entry.session == id).count();
        state.sessions.keys().map(|id| count(*id)).max().unwrap_or_default()
    }

    pub(super) fn opened(&self) -> usize {
        self.state().opened
    }

    pub(super) fn beats(&self) -> usize {
        self.state().beats
    }

    pub(super) fn takes(&self) -> usize {
        self.state().takes
    }

    pub(super) fn withdrawals(&self) -> usize {
        self.state().withdrawals.len()
    }

    pub(super) fn most_withdrawals_at_once(&self) -> usize {
        self.state().withdrawals.chunk_by(Instant::eq).map(<[_]>::len).max().unwrap_or_default()
    }

    pub(super) fn open_sessions(&self) -> usize {
        self.state().sessions.len()
    }

    pub(super) fn entries(&self, name: &str) -> usize {
        self.state().entries.values().filter(|entry| entry.name.as_str() == name).count()
    }

    pub(super) fn has(&self, name: &str) -> bool {
        self.entries(name) > 0
    }

    /// The TTL of the first entry's session.
    pub(super) fn session_ttl_of(&self, name: &str) -> Option<Ttl> {
        let state = self.state();
        let first = state.entries.values().find(|entry| entry.name.as_str() == name)?;
        state.sessions.get(&first.session).copied()
    }

    /// The TTLs of the entries' sessions, in queue order.
    pub(super) fn session_ttls_of(&self, name: &str) -> Vec<Ttl> {
        let state = self.state();
        let entries = state.entries.values().filter(|entry| entry.name.as_str() == name);
        entries.filter_map(|entry| state.sessions.get(&entry.session).copied()).collect()
    }

    /// Puts the lock into a session with this TTL. That stands for a detached lock with so much time left.
    pub(super) fn move_to_session_of(&self, name: &str, ttl: Ttl) {
        let mut state = self.state();
        let session = *state.sessions.iter().find(|it| *it.1 == ttl).unwrap().0;
        state.entries.values_mut().find(|it| it.name.as_str() == name).unwrap().session = session;
    }

    pub(super) fn end_sessions_of(&self, ttl: Ttl) {
        let ids: Vec<_> =
            self.state().sessions.iter().filter(|it| *it.1 == ttl).map(|it| *it.0).collect();
        ids.into_iter().for_each(|id| self.end(id));
    }

    fn end(&self, session: u64) {
        let mut state = self.state();
        state.sessions.remove(&session);
        state.entries.retain(|_, entry| entry.session != session);
        drop(state);
        self.tell();
    }

    fn tell(&self) {
        if !self.state().is_silent {
            self.0.changed.notify_waiters();
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.state.lock().unwrap()
    }

    async fn ask(&self) -> Result<()> {
        if self.state().hangs {
            clock::sleep(CALL_LIMIT).await;
            return Err(Error::new(ErrorKind::Indeterminate, "told to hang"));
        }
        clock::sleep(TRIP).await;
        match self.state().fails {
            true => Err(Error::new(ErrorKind::Unavailable, "told to fail")),
            false => Ok(()),
        }
    }
}

/// Does not even yield for no time.
async fn wait(length: Duration) {
    if !length.is_zero() {
        clock::sleep(length).await;
    }
}

impl ScriptedSession {
    async fn ask(&self) -> Result<()> {
        self.script.ask().await?;
        if self.script.state().fails_in == Some(self.ttl) {
            return Err(Error::new(ErrorKind::Unavailable, "told to fail here"));
        }
        match self.script.state().sessions.contains_key(&self.id) {
            true => Ok(()),
            false => Err(Error::new(ErrorKind::Lost, "the session has ended")),
        }
    }

    fn entry(&self, name: &LockName, owner: OwnerId) -> Entry {
        Entry { name: name.clone(), owner, session: self.id, made_in: self.id }
    }

    fn position(&self, number: u64) -> Position {
        let state = self.script.state();
        let Some(own) = state.entries.get(&number).filter(|own| own.session == self.id) else {
            return Position::Gone;
        };
        let first = state.entries.iter().find(|(_, entry)| entry.name == own.name);
        if first.is_some_and(|(first, _)| *first == number) {
            Position::First
        } else {
            Position::Behind
        }
    }
}

impl SessionStore for Script {
    type Session = ScriptedSession;

    fn kind(&self) -> &'static str {
        "script"
    }

    fn id(&self) -> StoreId {
        StoreId::from_bytes([7; 16])
    }

    fn reads_without_moving(&self) -> bool {
        !self.state().only_adopts
    }

    fn tries_without_entry(&self) -> bool {
        self.state().tries_without_entry
    }

    fn weight(&self, _: &LockName) -> usize {
        self.state().weight
    }

    async fn open(&self, ttl: Ttl, end: SessionEnd) -> Result<ScriptedSession> {
        self.state().opened += 1;
        self.ask().await?;
        if std::mem::take(&mut self.state().fails_to_open) {
            return Err(Error::new(ErrorKind::Indeterminate, "the connection broke"));
        }
        let ttl = ttl.max(Ttl::secs(2).unwrap());
        let id = {
            let mut state = self.state();
            state.last += 1;
            let id = state.last;
            state.sessions.insert(id, ttl);
            id
        };
        if end == SessionEnd::Ttl {
            let script = self.clone();
            tokio::spawn(async move {
                clock::sleep(ttl.get()).await;
                script.end(id);
            });
        }
        let (late, _) = self.state().answers_after;
        wait(late).await;
        Ok(ScriptedSession { script: self.clone(), id, ttl })
    }

    async fn remove(&self, name: &LockName, owner: OwnerId) -> Result<bool> {
        self.ask().await?;
        let mut state = self.state();
        let before = state.entries.len();
        state.entries.retain(|_, entry| (&entry.name, entry.owner) != (name, owner));
        Ok(state.entries.len() < before)
    }
}

impl Session for ScriptedSession {
    type Entry = u64;

    fn ttl(&self) -> Ttl {
        self.ttl
    }

    async fn find(&self, name: &LockName, owner: OwnerId) -> Result<Option<FoundEntry<u64>>> {
        self.ask().await?;
        let state = self.script.state();
        let mut queue = state.entries.iter().filter(|(_, entry)| entry.name == *name).enumerate();
        Ok(queue.find(|(_, (_, entry))| entry.owner == owner).map(|found| match found {
            (0, _) => FoundEntry::Holding,
            (_, (number, _)) => FoundEntry::Waiting(*number),
        }))
    }

    async fn beat(&self) -> Result<Instant> {
        let sent = Instant::now();
        if let Some(beats) = &mut self.script.state().last_beats {
            match beats.get(&self.id) {
                Some(last) if sent.since(*last) < self.ttl.get() / 20 => return Ok(*last),
                _ => beats.insert(self.id, sent),
            };
        }
        self.ask().await?;
        let failure = self.script.state().beats_fail;
        if let Some(kind) = failure {
            if kind == ErrorKind::Lost {
                self.script.end(self.id);
            }
            return Err(Error::new(kind, "told to fail heartbeats"));
        }
        self.script.state().beats += 1;
        let (_, late) = self.script.state().answers_after;
        wait(late).await;
        Ok(sent)
    }

    async fn ended(&self) {
        loop {
            let changed = self.script.0.changed.notified();
            if !self.script.state().sessions.contains_key(&self.id) {
                return;
            }
            changed.await;
        }
    }

    async fn enter(&self, request: &Request) -> Result<Option<(u64, Position)>> {
        self.ask().await?;
        let own = self.entry(request.name(), request.owner());
        let mut state = self.script.state();
        let is_own = |entry: &Entry| Entry { session: self.id, ..entry.clone() } == own;
        let before =
            state.entries.iter().find(|(_, entry)| is_own(entry)).map(|(number, _)| *number);
        let is_taken =
            before.is_none() && state.entries.values().any(|entry| entry.name == own.name);
        if state.tries_without_entry && is_taken && !request.is_waiting() {
            return Ok(None);
        }
        let number = before.unwrap_or_else(|| {
            state.last += 1;
            let number = state.last;
            state.entries.insert(number, own);
            number
        });
        let is_lost = state.loses_this();
        drop(state);
        match is_lost {
            true => Err(Error::new(ErrorKind::Indeterminate, "told to lose the answer")),
            false => Ok(Some((number, self.position(number)))),
        }
    }

    async fn look(&self, entry: &mut u64) -> Result<Position> {
        self.ask().await?;
        Ok(self.position(*entry))
    }

    async fn news(&self, entry: &mut u64) -> Result<Position> {
        loop {
            let changed = self.script.0.changed.notified();
            match self.look(entry).await? {
                Position::Behind => changed.await,
                position => return Ok(position),
            }
        }
    }

    fn number(&self, entry: &u64) -> NonZeroU64 {
        NonZeroU64::new(*entry).unwrap()
    }

    fn version(&self, entry: &u64) -> Option<u64> {
        let state = self.script.state();
        state.entries.get(entry).map(|entry| entry.session).filter(|_| state.has_versions)
    }

    async fn leave(&self, entry: &u64) -> Result<bool> {
        self.ask().await?;
        let mut state = self.script.state();
        if std::mem::take(&mut state.delays_removal) {
            (state.delayed, state.fails) = (Some(*entry), true);
            return Err(Error::new(ErrorKind::Indeterminate, "told to delay"));
        }
        let is_ours = state.entries.get(entry).is_some_and(|own| own.session == self.id);
        let removed = is_ours && state.entries.remove(entry).is_some();
        drop(state);
        self.script.tell();
        Ok(removed)
    }

    async fn swap(&self, entry: &u64, next: &Request) -> Result<Swap<u64>> {
        self.ask().await?;
        let mut state = self.script.state();
        let queue = state.entries.iter().filter(|(_, it)| it.name == *next.name());
        if !queue.map(|(number, it)| (number, it.session)).eq([(entry, self.id)]) {
            return Ok(Swap::Stays);
        }
        state.entries.remove(entry);
        state.last += 1;
        let number = state.last;
        state.entries.insert(number, self.entry(next.name(), next.owner()));
        Ok(Swap::To(number))
    }

    async fn withdraw(&self, name: &LockName, owner: OwnerId) -> Result<bool> {
        self.ask().await?;
        let mut state = self.script.state();
        state.withdrawals.push(Instant::now());
        let before = state.entries.len();
        let is_own = |it: &Entry| (&it.name, it.owner, it.session) == (name, owner, self.id);
        state.entries.retain(|_, entry| !is_own(entry));
        let was_there = state.entries.len() < before;
        drop(state);
        self.script.tell();
        Ok(was_there)
    }

    async fn adopt(&self, name: &LockName, owner: OwnerId) -> Result<Option<u64>> {
        self.ask().await?;
        let mut state = self.script.state();
        Ok(state.held(name, owner).map(|(number, entry)| {
            entry.session = self.id;
            number
        }))
    }

    async fn held(&self, name: &LockName, owner: OwnerId) -> Result<Option<HeldEntry<u64>>> {
        if self.script.state().only_adopts {
            let ttl = self.script.session_ttl_of(name.as_str()).unwrap_or(self.ttl).max(self.ttl);
            let entry = self.adopt(name, owner).await?;
            // The answer's way back.
            clock::sleep(TRIP).await;
            return Ok(entry.map(|entry| HeldEntry { entry, ttl }));
        }
        self.ask().await?;
        let mut state = self.script.state();
        let held = state.held(name, owner).map(|(number, entry)| (number, entry.session));
        Ok(held.and_then(|(entry, session)| {
            state.sessions.get(&session).map(|ttl| HeldEntry { entry, ttl: *ttl })
        }))
    }

    async fn take(&self, entry: &mut u64) -> Result<bool> {
        self.script.state().takes += 1;
        if self.script.state().only_adopts {
            return Ok(!self.script.state().is_broken);
        }
        self.ask().await?;
        let mut state = self.script.state();
        if state.refuses_moves {
            return Err(Error::new(ErrorKind::Indeterminate, "told to refuse"));
        }
        let taken = state.entries.get_mut(entry).map(|entry| entry.session = self.id);
        match state.loses_this() {
            true => Err(Error::new(ErrorKind::Indeterminate, "told to lose the answer")),
            false => Ok(taken.is_some()),
        }
    }

    /// The call takes effect long before its answer arrives.
    async fn close(&self) {
        if self.script.state().closes_late {
            clock::sleep(TRIP * 1_000).await;
        }
        self.script.end(self.id);
        clock::sleep(TRIP * 1_000).await;
    }
}

impl Inspect for Script {
    async fn list(&self, _: Option<&LockName>, _: usize) -> Result<Vec<HolderInfo>> {
        Ok(Vec::new())
    }

    async fn holder(&self, _: &LockName) -> Result<Option<HolderInfo>> {
        self.ask().await.map(|()| None)
    }

    async fn break_lock(&self, _: &LockName, _: Break) -> Result<Option<HolderInfo>> {
        Ok(None)
    }

    async fn prune(&self) -> Result<u64> {
        Ok(0)
    }
}
