//! The one way in which a lock's record changes: decide on a version, and write on the condition that it is still there.
//!
//! Only a plain success is a success. After any other answer, a conflict too, the call looks for its own write in the record.
//! A write that was sent twice gets a conflict although its first copy succeeded.
//!
//! * A call may write on the version that its client remembers, since the condition checks it. But an answer that writes nothing,
//!   such as "taken" or "lost", needs a *look*: a fresh read of the record.
//! * Validity counts from just before the write whose id is in the record. That may be an earlier attempt of the same call.
//! * After an acquire without an answer, `give_back` writes a new version, so that the acquire cannot take effect later.
//!
//! `cerrojo-lab models` explores these rules, with deletions, breaks and the queue. It leaves out drift, permits, tokens from a
//! bucket's clock, and the queue's rules that use the store's clock.

use std::time::Duration;

use super::{
    draft::{Decision, Draft},
    format::{Holder, Record},
    records::{Content, Key, Kind, Records},
    slot::{Known, Sighting, Slot},
    store::{Lane, Store},
};
use crate::{
    Error, LockName, OwnerId, Result,
    clock::{self, Instant},
    net::{
        request::{Answer, Cause, Patience, RequestError},
        write_id::WriteId,
    },
};

/// How long a holder waits for another call on its name. Then it goes on without the version that the client remembers.
const HOLDERS_WAIT: Duration = Duration::from_secs(1);

/// If the store keeps a holder in because of its open transaction, leases that have ended count as held for the rest of the call, and for this much longer.
/// Meanwhile requests are refused or join the queue, and the other holders renew.
const GUARDED_FOR: Duration = Duration::from_millis(500);

/// How a call may use what its client knows already.
#[derive(Clone, Copy)]
pub(super) struct Call {
    pub(super) lane: Lane,
    /// A remembered version that was current after this instant need not be read again.
    pub(super) fresh_after: Instant,
    /// The call may write on a remembered version up to this age without reading it first. The write's condition checks it.
    pub(super) guess_within: Duration,
}

impl Call {
    /// A holder writes without reading first, because its record has seldom changed since its last write.
    pub(super) fn of_holder() -> Self {
        Self { lane: Lane::Holders, fresh_after: Instant::now(), guess_within: Duration::MAX }
    }

    /// A newcomer usually reads first, because a refused write costs more than a read.
    pub(super) fn of_newcomer(fresh_after: Instant) -> Self {
        Self { lane: Lane::Others, fresh_after, guess_within: Duration::from_secs(1) }
    }

    /// For a waiter that has just learnt the current version. An answer that writes nothing may rest on that.
    pub(super) fn from_memory() -> Self {
        Self { guess_within: Duration::MAX, ..Self::of_newcomer(Instant::from_nanos(0)) }
    }

    pub(super) fn with_a_look() -> Self {
        Self { guess_within: Duration::ZERO, ..Self::of_newcomer(Instant::now()) }
    }
}

/// A step's result, with the write that has made it true.
pub(super) struct Changed<T> {
    pub(super) value: T,
    pub(super) written: Option<Written>,
}

pub(super) struct Written {
    pub(super) write: WriteId,
    /// Just before that write left.
    pub(super) sent: Instant,
    /// The holder whose term it has started.
    pub(super) holder: Option<Holder>,
}

impl Written {
    pub(super) fn holder_of(&self, owner: OwnerId) -> Option<&Holder> {
        self.holder.as_ref().filter(|holder| holder.owner == owner)
    }
}

/// A write whose outcome only a read of the record can show.
struct Attempt<T> {
    write: WriteId,
    sent: Instant,
    value: T,
}

/// One call under way.
struct Change<'a, R: Records, T> {
    store: &'a Store<R>,
    name: &'a LockName,
    call: Call,
    patience: Patience,
    attempts: Vec<Attempt<T>>,
    /// The record must be read before the next decision, as after a write.
    must_look: bool,
    has_looked: bool,
    may_have_written: bool,
    /// The store's refusal to remove a holder, because of its open transaction.
    guarded: Option<RequestError>,
    /// Why the last write was refused, if it was.
    refusal: Option<Cause>,
}

impl<R: Records> Store<R> {
    /// Runs `step` on the current version until it leaves the record as it is, or its draft is written.
    pub(super) async fn change<T>(
        &self,
        slot: &Slot<R::Version>,
        call: Call,
        mut step: impl FnMut(&mut Draft<'_>) -> Decision<T>,
    ) -> Result<Changed<T>> {
        let (mut shared, mut own) = (None, Known::default());
        let ready = async {
            shared = match call.lane {
                Lane::Holders => clock::within(HOLDERS_WAIT, slot.known.lock()).await.ok(),
                Lane::Others => Some(slot.known.lock().await),
            };
            self.lane(call.lane).acquire().await
        };
        let Ok(_permit) = clock::within(self.settings.call_limit, ready).await else {
            let busy = "earlier calls still wait for their answers";
            return Err(RequestError::new(Cause::Unreachable, busy).at(&self.settings.url));
        };
        // The call that has the name may be writing.
        own.view.has_write_under_way = true;
        let known = shared.as_deref_mut().unwrap_or(&mut own);
        let (patience, attempts) = (self.settings.patience(), Vec::new());
        let mut change = Change {
            store: self,
            name: &slot.name,
            call,
            patience,
            attempts,
            must_look: false,
            has_looked: false,
            may_have_written: false,
            guarded: None,
            refusal: None,
        };
        loop {
            let error = match change.go_on(known, &mut step).await {
                Ok(Some(changed)) => return Ok(changed),
                Ok(None) => continue,
                Err(error) => error,
            };
            if let Err(error) = change.patience.after(error).await {
                return Err(change.failure(error));
            }
        }
    }
}

impl<R: Records, T> Change<'_, R, T> {
    /// Reads the record if needed, decides, and writes. `None` means that another round must read it at once.
    async fn go_on(
        &mut self,
        known: &mut Known<R::Version>,
        step: &mut impl FnMut(&mut Draft<'_>) -> Decision<T>,
    ) -> Answer<Option<Changed<T>>> {
        let is_fresh =
            |known: &Known<_>| known.asked_at.is_some_and(|at| at >= self.call.fresh_after);
        let may_guess =
            known.asked_at.is_some_and(|at| Instant::now().since(at) < self.call.guess_within);
        if self.must_look || !(may_guess || is_fresh(known)) {
            self.patience.bound(self.store.look(self.name, known)).await?;
            (self.must_look, self.has_looked) = (false, true);
            if let Some(changed) =
                known.view.record.as_ref().and_then(|record| own_write(&mut self.attempts, record))
            {
                return Ok(Some(changed));
            }
        }
        if self.guarded.is_some() {
            known.view.watch.prolong(GUARDED_FOR);
        }
        let mut draft = Draft::new(self.name, &known.view, self.store.id);
        draft.may_have_written = self.may_have_written;
        draft.is_throttled = self.refusal == Some(Cause::RateLimited);
        draft.is_outrun = matches!(self.refusal, Some(Cause::Conflict | Cause::RateLimited))
            && self.patience.is_half_over();
        match step(&mut draft) {
            Decision::Leave(value) if is_fresh(known) => Ok(Some(Changed { value, written: None })),
            Decision::Leave(_) => {
                self.must_look = true;
                Ok(None)
            }
            Decision::Write(_) if self.lacks_floor(known) => {
                self.create_free().await.map(|()| None)
            }
            Decision::Write(value) => {
                let record = draft.into_record();
                self.write(known, record, value).await
            }
        }
    }

    fn lacks_floor(&self, known: &Known<R::Version>) -> bool {
        known.version.is_none() && !self.store.settings.has_tokens_by_time
    }

    /// The next look has a floor. A free record grants nothing, so this write may arrive late, even after a deletion. A grant
    /// that created the record could then repeat a token.
    async fn create_free(&mut self) -> Answer<()> {
        self.patience.bound(self.store.confirm()).await?;
        let (key, free) = (Key::Of(Kind::Lock, self.name), Record::new(self.store.id));
        self.must_look = true;
        let content = Content::of_lock(self.name, None, &free);
        self.patience.bound(self.store.records.write(key, &content, None)).await.map(drop)
    }

    async fn write(
        &mut self,
        known: &mut Known<R::Version>,
        mut record: Record,
        value: T,
    ) -> Answer<Option<Changed<T>>> {
        // Only in a store without floors.
        let is_first = known.version.is_none();
        if is_first {
            // Where the store is gone, nothing is granted.
            let time = self.patience.bound(self.store.confirm()).await?;
            record.holders.iter_mut().for_each(|holder| holder.since = time);
        }
        let key = Key::Of(Kind::Lock, self.name);
        let content = Content::of_lock(self.name, known.view.record.as_ref(), &record);
        if self.store.settings.has_floors_by_clock && !self.has_looked && content.has_new_token() {
            self.must_look = true;
            return Ok(None);
        }
        // The flag is set before the write, since this future may be dropped.
        let was_under_way = std::mem::replace(&mut known.view.has_write_under_way, true);
        let sent = Instant::now();
        self.attempts.push(Attempt { write: record.write.clone(), sent, value });
        let answer = self
            .patience
            .bound(self.store.records.write(key, &content, known.version.as_ref()))
            .await;
        self.must_look = true;
        let version = answer.inspect_err(|error| {
            known.view.has_write_under_way = was_under_way || error.is_unclear();
            self.may_have_written |= error.is_unclear();
            self.refusal = Some(error.cause);
            if error.is_guarded {
                self.guarded = Some(error.clone());
            }
            // Refused or never sent: a look would fail in the same way.
            self.must_look = !matches!(error.cause, Cause::Invalid | Cause::Unreachable);
        })?;
        if is_first {
            // The first token comes from the time of the write, which only a read shows.
            (self.may_have_written, known.asked_at, known.view.has_write_under_way) =
                (true, None, false);
            return Ok(None);
        }
        let changed = own_write(&mut self.attempts, &record);
        let sighting = Sighting {
            is_full: self.store.settings.is_full(&content.text),
            ..Sighting::after(sent)
        };
        known.learn(Some(record), Some(version), sighting);
        Ok(changed)
    }

    fn failure(&self, error: RequestError) -> Error {
        let settings = &self.store.settings;
        let place = match settings.place_of.filter(|_| error.cause == Cause::Corrupt) {
            Some(place_of) => place_of(&settings.url, self.name),
            None => settings.url.clone(),
        };
        let is_unknown = self.may_have_written || self.must_look && !self.attempts.is_empty();
        let place = format!("`{}` in {place}", self.name);
        // The time limit often ends a write that waits for that transaction again.
        let error = match self.guarded.as_ref().filter(|_| error.cause == Cause::NoAnswer) {
            Some(refusal) => RequestError::new(error.cause, format!("{refusal}; then {error}")),
            None => error,
        };
        if is_unknown && error.cause != Cause::Corrupt {
            error.unknown_at(&place)
        } else {
            error.at(&place)
        }
    }
}

/// The latest of this call's writes that the record shows.
fn own_write<T>(attempts: &mut Vec<Attempt<T>>, record: &Record) -> Option<Changed<T>> {
    let index = attempts.iter().rposition(|attempt| record.shows(&attempt.write))?;
    let Attempt { write, sent, value } = attempts.swap_remove(index);
    let mut holders = record.holders.iter();
    let holder = holders.find(|holder| holder.terms().any(|term| term.write == write)).cloned();
    Some(Changed { value, written: Some(Written { write, sent, holder }) })
}
