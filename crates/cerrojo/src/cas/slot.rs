//! What one client knows of each name: the last version of its record, and when its leases end.
//!
//! The store ends nothing by itself. Each grant or renewal starts a *term*: the id of its write, and a TTL. A term has ended when this
//! client has seen it for its whole TTL, on its own clock. The client watches terms and not versions, so one reader's renewals do not
//! keep a dead reader alive.
//!
//! With that rule alone, a new process that does not wait would never get a dead holder's lock. So a client that has not read the
//! record for a TTL also subtracts the time of the term's write from the time of the answer. These may come from two of the store's
//! servers, so the client takes off a margin.

use std::{collections::HashMap, num::NonZeroU64, sync::Arc, time::Duration};

use tokio::sync::Notify;

use super::format::{Holder, Record, Term, Waiter};
use crate::{LockName, clock::Instant, net::write_id::WriteId, runtime::mutex::Mutex};

/// The most names that are remembered beside those in use.
const REMEMBERED_MAX: usize = 10_000;

pub(super) struct Slot<V> {
    pub(super) name: LockName,
    /// Locked for a whole call, so the calls of one client do not conflict with each other.
    pub(super) known: tokio::sync::Mutex<Known<V>>,
    /// Wakes this client's waiters when it has made room itself.
    pub(super) freed: Notify,
}

pub(super) struct Known<V> {
    /// The version of the view's record. In some stores, a missing record has one too.
    pub(super) version: Option<V>,
    /// Just before the request left that showed this version. `None`: nothing is known.
    pub(super) asked_at: Option<Instant>,
    pub(super) view: View,
}

/// All that a decision rests on.
#[derive(Default)]
pub(super) struct View {
    /// `None`: there was no record.
    pub(super) record: Option<Record>,
    /// Counts the versions that this client has seen.
    pub(super) number: u64,
    /// When the store has written this version, if a look has told.
    pub(super) written_secs: Option<u64>,
    /// The record is too long for one more holder or waiter.
    pub(super) is_full: bool,
    /// The margin of the store's clock, or zero if that ends no lease.
    pub(super) margin: Duration,
    /// The least token of the next grant, by the last look.
    pub(super) floor: Option<NonZeroU64>,
    /// The store's time at the last look, and ours.
    pub(super) store_time: Option<(u64, Instant)>,
    /// A write on this version, or on any if nothing is known, has had no clear answer, and may still arrive.
    pub(super) has_write_under_way: bool,
    pub(super) watch: Watch,
}

impl View {
    /// An estimate of the store's time now.
    pub(super) fn store_secs(&self) -> Option<u64> {
        self.store_time.map(|(secs, at)| secs.saturating_add(Instant::now().since(at).as_secs()))
    }

    /// How long ago this second of the store's clock was.
    pub(super) fn age(&self, secs: u64) -> Option<Duration> {
        Some(Duration::from_secs(self.store_secs()?.saturating_sub(secs)))
    }
}

impl<V> Default for Known<V> {
    fn default() -> Self {
        Self { version: None, asked_at: None, view: View::default() }
    }
}

impl<V: PartialEq> Known<V> {
    pub(super) fn learn(&mut self, record: Option<Record>, version: Option<V>, sighting: Sighting) {
        self.view.has_write_under_way &= self.version == version || self.asked_at.is_none();
        self.view.number += u64::from(self.version != version);
        (self.view.written_secs, self.view.is_full) = (sighting.written_secs, sighting.is_full);
        match &record {
            Some(record) => self.view.watch.see(record, sighting),
            None => self.view.watch = Watch::default(),
        }
        (self.view.record, self.version, self.asked_at) =
            (record, version, Some(sighting.asked_at));
    }
}

pub(super) struct Slots<V>(Mutex<Table<V>>);

struct Table<V> {
    slots: HashMap<LockName, Arc<Slot<V>>>,
    left_by_last_sweep: usize,
}

impl<V> Default for Slots<V> {
    fn default() -> Self {
        Self(Mutex::new(Table { slots: HashMap::new(), left_by_last_sweep: 0 }))
    }
}

impl<V> Slots<V> {
    pub(super) fn of(&self, name: &LockName) -> Arc<Slot<V>> {
        let mut table = self.0.lock();
        if table.slots.len() >= 2 * table.left_by_last_sweep.max(500) {
            table.sweep();
        }
        let new = || Slot { name: name.clone(), known: Default::default(), freed: Notify::new() };
        Arc::clone(table.slots.entry(name.clone()).or_insert_with(|| Arc::new(new())))
    }
}

impl<V> Table<V> {
    /// Forgets names that are not in use. This is safe: the client then watches their terms from the start again.
    fn sweep(&mut self) {
        let mut remembered = 0;
        self.slots.retain(|_, slot| {
            let is_of_use = |view: &View| !view.watch.is_empty() || view.has_write_under_way;
            let is_kept = remembered < REMEMBERED_MAX
                && slot.known.try_lock().is_ok_and(|known| is_of_use(&known.view));
            remembered += usize::from(is_kept);
            is_kept || Arc::strong_count(slot) > 1
        });
        self.left_by_last_sweep = self.slots.len();
    }
}

/// A watch lasts longer than the TTL by 1 % plus this time, in case our clock runs faster than the holder's.
const ALLOWANCE: Duration = Duration::from_millis(100);

/// One answer of the store that has shown a version.
#[derive(Clone, Copy)]
pub(super) struct Sighting {
    /// Just before the request left. The version was the current one at some time after that.
    pub(super) asked_at: Instant,
    /// When the answer had arrived. All its terms have begun before that.
    pub(super) answered_at: Instant,
    /// The store's time by then.
    pub(super) time: Option<Duration>,
    /// The same less the margin, for the terms of holders.
    pub(super) trusted_time: Option<Duration>,
    pub(super) written_secs: Option<u64>,
    pub(super) is_full: bool,
}

impl Sighting {
    /// An answer that has just arrived, and tells nothing of the store's clock.
    pub(super) fn after(asked_at: Instant) -> Self {
        let (time, trusted_time, written_secs) = (None, None, None);
        Self {
            asked_at,
            answered_at: Instant::now(),
            time,
            trusted_time,
            written_secs,
            is_full: false,
        }
    }
}

type Ends = HashMap<(WriteId, u32), Instant>;

#[derive(Default)]
pub(super) struct Watch {
    ends: Ends,
    /// Apart from those of the holders, which have a margin.
    ends_of_waiters: Ends,
    last_seen_at: Option<Instant>,
}

impl Watch {
    /// Starts to watch the new terms of this version, and forgets those that it no longer has.
    pub(super) fn see(&mut self, record: &Record, sighting: Sighting) {
        let end = |known: &Ends, term, time| {
            let end = known.get(&term_key(term)).copied();
            (term_key(term), end.unwrap_or_else(|| self.first_end(term, sighting, time)))
        };
        let of_holders = record.terms().map(|term| end(&self.ends, term, sighting.trusted_time));
        let of_waiters =
            record.waiters.iter().map(|it| end(&self.ends_of_waiters, &it.term, sighting.time));
        (self.ends, self.ends_of_waiters) = (of_holders.collect(), of_waiters.collect());
        self.last_seen_at = Some(sighting.answered_at);
    }

    /// Lets the holders' terms last at least this much longer.
    pub(super) fn prolong(&mut self, time: Duration) {
        let least = Instant::now() + time;
        self.ends.values_mut().for_each(|end| *end = least.max(*end));
    }

    /// Whether the store's time would make a difference to [`Watch::see`].
    pub(super) fn needs_time(&self, record: &Record, asked_at: Instant) -> bool {
        record.terms().any(|term| {
            !self.ends.contains_key(&term_key(term)) && self.is_newcomer(term, asked_at)
        })
    }

    fn first_end(&self, term: &Term, sighting: Sighting, time: Option<Duration>) -> Instant {
        let time = time.filter(|_| self.is_newcomer(term, sighting.asked_at));
        // The time of the write is rounded down to a second.
        let end = term
            .at
            .map(|at| Duration::from_secs(at).saturating_add(Duration::from_secs(1) + term.ttl()));
        let left = end
            .zip(time)
            .map_or(term.ttl(), |(end, time)| end.saturating_sub(time).min(term.ttl()));
        sighting.answered_at + if left.is_zero() { left } else { left + left / 100 + ALLOWANCE }
    }

    /// A client that has seen the record lately knows that a new term is young, whatever the store's clock says.
    fn is_newcomer(&self, term: &Term, asked_at: Instant) -> bool {
        self.last_seen_at.is_none_or(|last| asked_at.since(last) >= term.ttl())
    }

    pub(super) fn end_of_term(&self, term: &Term) -> Instant {
        end_in(&self.ends, term)
    }

    pub(super) fn end_of_waiter(&self, waiter: &Waiter) -> Instant {
        end_in(&self.ends_of_waiters, &waiter.term)
    }

    pub(super) fn end_of(&self, holder: &Holder) -> Instant {
        holder.terms().map(|term| self.end_of_term(term)).fold(Instant::from_nanos(0), Instant::max)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.ends.is_empty() && self.ends_of_waiters.is_empty()
    }
}

/// A term that was not seen yet has just begun.
fn end_in(ends: &Ends, term: &Term) -> Instant {
    ends.get(&term_key(term)).copied().unwrap_or_else(|| Instant::now() + term.ttl())
}

fn term_key(term: &Term) -> (WriteId, u32) {
    (term.write.clone(), term.ttl_ms)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Identity, OwnerId, Share, StoreId};

    #[test]
    fn names_that_nobody_uses_are_forgotten() {
        let (slots, name) = (Slots::<()>::default(), "kept".parse().unwrap());
        let kept = slots.of(&name);
        (0..5_000).for_each(|number| drop(slots.of(&number.to_string().parse().unwrap())));
        assert!(slots.0.lock().slots.len() <= 1_000 && Arc::ptr_eq(&kept, &slots.of(&name)));
    }

    /// Its term of 30 s was written in second 1,000 of the store's clock.
    fn held() -> Record {
        let holder = Holder {
            owner: OwnerId::random(),
            token: None,
            share: Share::Exclusive,
            closing: false,
            term: Term { write: WriteId::random(), ttl_ms: 30_000, at: Some(1_000) },
            longer: Vec::new(),
            since: None,
            who: (&Identity::default()).into(),
        };
        Record { holders: vec![holder], ..Record::new(StoreId::random()) }
    }

    /// Asks in this second, has the answer a second later, and says in which millisecond the lease ends.
    fn end_ms(watch: &mut Watch, record: &Record, own_secs: u64, store_secs: Option<u64>) -> u64 {
        let at = |secs| Instant::from_nanos(0) + Duration::from_secs(secs);
        let trusted_time = store_secs.map(Duration::from_secs);
        watch.see(
            record,
            Sighting {
                answered_at: at(own_secs + 1),
                trusted_time,
                ..Sighting::after(at(own_secs))
            },
        );
        watch.end_of(&record.holders[0]).as_nanos() / 1_000_000
    }

    #[test]
    fn a_watch_counts_from_the_first_answer_and_allows_for_drift() {
        let (mut watch, record) = (Watch::default(), held());
        assert_eq!(end_ms(&mut watch, &record, 0, None), 31_400);
        assert_eq!(end_ms(&mut watch, &record, 20, Some(9_999)), 31_400);
        assert_eq!(end_ms(&mut watch, &held(), 25, None), 56_400);
    }

    #[test]
    fn a_newcomer_skips_what_the_stores_clock_shows_to_be_over() {
        for (store_secs, expected) in
            [(0, 31_400), (1_001, 31_400), (1_021, 11_200), (1_031, 1_000)]
        {
            assert_eq!(end_ms(&mut Watch::default(), &held(), 0, Some(store_secs)), expected);
        }
    }

    #[test]
    fn a_jump_of_the_stores_clock_does_not_mislead_a_waiter() {
        let mut watch = Watch::default();
        end_ms(&mut watch, &held(), 0, Some(1_000));
        assert_eq!(end_ms(&mut watch, &held(), 5, Some(9_999)), 36_400);
        assert_eq!(end_ms(&mut watch, &held(), 100, Some(9_999)), 101_000);
    }
}
