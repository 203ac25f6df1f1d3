//! The one way in which a lock's object changes: decide on a version, and write on the condition that it is still there.
//!
//! Only a plain success is a success. After any other answer, 412 too, the call looks for its own write in the object.
//! A write that was sent twice gets 412 although its first copy succeeded.
//!
//! * A call may write on the version that its client remembers, since the condition checks it. But an answer that writes nothing,
//!   such as "taken" or "lost", needs a *look*: a fresh read of the object.
//! * Validity counts from just before the write whose id is in the object. That may be an earlier attempt of the same call.
//! * After an acquire without an answer, `give_back` writes a new version, so that the acquire cannot take effect later.
//!
//! `cerrojo-lab models` explores these rules, but without deletions, breaks and drift. The test program `bucket` covers the first two.

use std::time::Duration;

use super::{
    draft::{Decision, Draft},
    format::{Holder, Record},
    slot::{Known, Sighting, Slot},
    store::{Lane, Store},
};
use crate::{
    Error, OwnerId, Result,
    clock::{self, Instant},
    net::{
        request::{Answer, Cause, Patience, RequestError},
        write_id::WriteId,
    },
    objects::values::Condition,
};

/// How long a holder waits for another call on its name. Then it goes on without the version that the client remembers.
const HOLDERS_WAIT: Duration = Duration::from_secs(1);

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
    /// A holder writes without reading first, because its object has seldom changed since its last write.
    pub(super) fn of_holder() -> Self {
        Self { lane: Lane::Holders, fresh_after: Instant::now(), guess_within: Duration::MAX }
    }

    /// A newcomer usually reads first, because a refused write costs more than a read.
    pub(super) fn of_newcomer(fresh_after: Instant) -> Self {
        Self { lane: Lane::Others, fresh_after, guess_within: Duration::from_secs(1) }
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

/// A write whose outcome only a read of the object can show.
struct Attempt<T> {
    write: WriteId,
    sent: Instant,
    value: T,
}

/// One call under way.
struct Change<'a, T> {
    store: &'a Store,
    slot: &'a Slot,
    key: String,
    call: Call,
    patience: Patience,
    attempts: Vec<Attempt<T>>,
    /// The object must be read before the next decision, as after a write.
    must_look: bool,
    may_have_written: bool,
}

impl Store {
    /// Runs `step` on the current version until it leaves the object as it is, or its draft is written.
    pub(super) async fn change<T>(
        &self,
        slot: &Slot,
        call: Call,
        mut step: impl FnMut(&mut Draft<'_>) -> Decision<T>,
    ) -> Result<Changed<T>> {
        let key = self.place.keys.lock(&slot.name);
        let (mut shared, mut own) = (None, Known::default());
        let ready = async {
            shared = match call.lane {
                Lane::Holders => clock::within(HOLDERS_WAIT, slot.known.lock()).await.ok(),
                Lane::Others => Some(slot.known.lock().await),
            };
            self.lane(call.lane).acquire().await
        };
        let Ok(_permit) = clock::within(self.place.config.call_limit, ready).await else {
            let busy = "earlier calls still wait for their answers";
            return Err(RequestError::new(Cause::Unreachable, busy).at(&self.place.url()));
        };
        // The call that has the name may be writing.
        own.has_write_under_way = true;
        let known = shared.as_deref_mut().unwrap_or(&mut own);
        let (patience, attempts) = (self.place.patience(), Vec::new());
        let mut change = Change {
            store: self,
            slot,
            key,
            call,
            patience,
            attempts,
            must_look: false,
            may_have_written: false,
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

impl<T> Change<'_, T> {
    /// Reads the object if needed, decides, and writes. `None` means that another round must read it at once.
    async fn go_on(
        &mut self,
        known: &mut Known,
        step: &mut impl FnMut(&mut Draft<'_>) -> Decision<T>,
    ) -> Answer<Option<Changed<T>>> {
        let is_fresh = |known: &Known| known.asked_at.is_some_and(|at| at >= self.call.fresh_after);
        let may_guess =
            known.asked_at.is_some_and(|at| Instant::now().since(at) < self.call.guess_within);
        if self.must_look || !(may_guess || is_fresh(known)) {
            self.patience.bound(self.store.look(&self.key, known)).await?;
            self.must_look = false;
            if let Some(changed) =
                known.record().and_then(|record| own_write(&mut self.attempts, record))
            {
                return Ok(Some(changed));
            }
        }
        let mut draft = Draft::new(&self.slot.name, known, self.store.id);
        draft.may_have_written = self.may_have_written;
        match step(&mut draft) {
            Decision::Leave(value) if is_fresh(known) => Ok(Some(Changed { value, written: None })),
            Decision::Leave(_) => {
                self.must_look = true;
                Ok(None)
            }
            Decision::Write(value) => {
                let record = draft.into_record();
                self.write(known, record, value).await
            }
        }
    }

    async fn write(
        &mut self,
        known: &mut Known,
        mut record: Record,
        value: T,
    ) -> Answer<Option<Changed<T>>> {
        let is_first = known.current.is_none();
        if is_first {
            // Where the store is gone, nothing is granted.
            let time = self.patience.bound(self.store.confirm()).await?;
            record.holders.iter_mut().for_each(|holder| holder.since = time);
        }
        let (bytes, condition) = (record.to_bytes().into(), Condition::as_read(known.version()));
        // The flag is set before the write, since this future may be dropped.
        let was_under_way = std::mem::replace(&mut known.has_write_under_way, true);
        let sent = Instant::now();
        self.attempts.push(Attempt { write: record.write.clone(), sent, value });
        let answer =
            self.patience.bound(self.store.place.objects.put(&self.key, bytes, condition)).await;
        self.must_look = true;
        let version = answer.inspect_err(|error| {
            known.has_write_under_way = was_under_way || error.is_unclear();
            self.may_have_written |= error.is_unclear();
            // Refused or never sent: a look would fail in the same way.
            self.must_look = !matches!(error.cause, Cause::Invalid | Cause::Unreachable);
        })?;
        if is_first {
            // The first token comes from `Last-Modified`, which only a read shows.
            (self.may_have_written, known.asked_at, known.has_write_under_way) =
                (true, None, false);
            return Ok(None);
        }
        let changed = own_write(&mut self.attempts, &record);
        let sighting = Sighting { asked_at: sent, answered_at: Instant::now(), trusted_time: None };
        known.learn(Some((record, version)), sighting);
        Ok(changed)
    }

    fn failure(&self, error: RequestError) -> Error {
        let place = match error.cause {
            Cause::Corrupt => self.store.place.objects.url_of(&self.key),
            _ => self.store.place.url(),
        };
        let is_unknown = self.may_have_written || self.must_look && !self.attempts.is_empty();
        let place = format!("`{}` in {place}", self.slot.name);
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
