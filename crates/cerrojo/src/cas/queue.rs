//! The waiters in a lock's record, and how a dead one is found without heartbeats. No I/O.
//!
//! A waiter writes itself into the record once, and later writes its own grant. In between it writes only when it is *called*:
//! it must then enter or answer within its answer limit, or any other request evicts it. A waiter is called
//!
//! * by the write that makes it fit;
//! * by a request that only this waiter keeps out, such as a reader behind a waiting writer;
//! * by a request that only waiters keep out, and that has just evicted one, so that many dead ones cost little more time than two;
//! * by a request that joins, if it has been silent for a minute, so that the dead do not pile up behind a lasting holder.
//!
//! After joining or answering, a waiter *rests*: for a while only the first rule calls it.
//!
//! A wrong eviction costs a waiter its place and nothing else. So the store's clock counts here without a margin.

use std::time::Duration;

use super::{
    format::{Holder, Standing, Term, Waiter},
    slot::View,
};
use crate::{
    Identity, OwnerId, Share, WaiterInfo,
    clock::Instant,
    net::write_id::WriteId,
    spi::{Admission, Load},
};

/// Further requests wait outside the queue.
const WAITERS_MAX: usize = 500;
/// For each eviction, this many more are called. If all were, their answers could use up a store's rate of writes.
const CALLS_PER_EVICTION: usize = 8;
/// A request that joins calls this many waiters that have been silent for this long. That removes more than it adds.
const OLD_CALLS_MAX: usize = 2;
const OLD_SECS: u64 = 60;

/// Names a place in the queue.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Asker {
    pub(super) owner: OwnerId,
    pub(super) share: Share,
}

impl Asker {
    fn is(self, waiter: &Waiter) -> bool {
        waiter.owner == self.owner && waiter.share == self.share
    }
}

/// The waiters of the next version.
pub(super) struct Queue<'a> {
    waiters: Vec<Waiter>,
    view: &'a View,
    /// The id of the write that this draft would be.
    write: WriteId,
    now: Instant,
    is_changed: bool,
}

impl<'a> Queue<'a> {
    pub(super) fn new(view: &'a View, write: WriteId, now: Instant) -> Self {
        let mut waiters = view.record.as_ref().map(|old| old.waiters.clone()).unwrap_or_default();
        // A holder that renews without reading would otherwise keep the terms of its own calls young. The estimate is up to 2 s behind.
        let secs = view.store_secs().map(|secs| secs.saturating_add(2));
        waiters.iter_mut().for_each(|waiter| waiter.term.at = waiter.term.at.or(secs));
        Self { waiters, view, write, now, is_changed: false }
    }

    pub(super) fn into_waiters(self) -> Vec<Waiter> {
        self.waiters
    }

    pub(super) fn is_changed(&self) -> bool {
        self.is_changed
    }

    /// Those who keep their places, in order, with their indexes.
    fn standing(&self) -> impl Iterator<Item = (usize, &Waiter)> {
        self.waiters.iter().enumerate().filter(|(_, waiter)| waiter.standing != Standing::Removed)
    }

    /// All of them, if the asker has no place.
    fn before(&self, asker: Asker) -> impl Iterator<Item = (usize, &Waiter)> {
        self.standing().take_while(move |(_, waiter)| !asker.is(waiter))
    }

    pub(super) fn count_before(&self, asker: Asker) -> usize {
        self.before(asker).count()
    }

    pub(super) fn has(&self, asker: Asker) -> bool {
        self.waiters.iter().any(|waiter| asker.is(waiter))
    }

    pub(super) fn has_removed(&self, asker: Asker) -> bool {
        self.waiters.iter().any(|waiter| asker.is(waiter) && waiter.standing == Standing::Removed)
    }

    pub(super) fn admits(&self, held: Load, asker: Asker) -> Admission {
        self.before(asker)
            .fold(held, |load, (_, waiter)| load.with(waiter.share))
            .admits(asker.share)
    }

    /// The waiter that keeps the asker out, although the holders would let it in.
    fn blocker(&self, mut held: Load, asker: Asker) -> Option<(usize, &Waiter)> {
        (held.admits(asker.share) == Admission::Enter).then_some(())?;
        self.before(asker).find(|(_, waiter)| {
            held = held.with(waiter.share);
            held.admits(asker.share) != Admission::Enter
        })
    }

    pub(super) fn reason(&self, held: Load, asker: Asker) -> Option<WaiterInfo> {
        self.blocker(held, asker).map(|(_, waiter)| self.info(waiter))
    }

    /// When the asker would next evict or call somebody, if nothing changes.
    pub(super) fn next_duty(&self, held: Load, asker: Asker) -> Option<Instant> {
        let others = self.waiters.iter().filter(|waiter| !asker.is(waiter));
        let called = others.filter(|waiter| waiter.standing != Standing::Resting);
        let blocker = self.blocker(held, asker).map(|(_, waiter)| waiter);
        called.chain(blocker).map(|waiter| self.end_of(waiter)).min()
    }

    fn end_of(&self, waiter: &Waiter) -> Instant {
        self.view.watch.end_of_waiter(waiter)
    }

    /// Takes a place at the end, or answers a call. `limit` is the asker's answer limit.
    pub(super) fn stay(&mut self, asker: Asker, limit: Duration, identity: &Identity) {
        let answer_ms = limit.as_millis().try_into().unwrap_or(u32::MAX);
        let term = self.term(answer_ms.saturating_mul(5) / 2);
        if let Some(own) = self.waiters.iter_mut().find(|waiter| asker.is(waiter)) {
            if own.standing == Standing::Called {
                (own.standing, own.term, own.answer_ms) = (Standing::Resting, term, answer_ms);
                self.is_changed = true;
            }
            return;
        }
        let has_room = self.waiters.len() < WAITERS_MAX && !self.view.is_full;
        self.call_the_oldest(has_room);
        if has_room {
            let Asker { owner, share } = asker;
            let (standing, since, who) =
                (Standing::Resting, self.view.store_secs(), identity.into());
            self.waiters.push(Waiter { owner, share, standing, term, answer_ms, since, who });
            self.is_changed = true;
        }
    }

    /// Removes all places of the owner, or only that for this share.
    pub(super) fn leave(&mut self, owner: OwnerId, share: Option<Share>) {
        self.remove(|waiter| waiter.owner == owner && share.is_none_or(|it| waiter.share == it));
    }

    /// Tells the waiter with this id to give up, and returns it. It keeps nobody out from now on.
    pub(super) fn dismiss(&mut self, id: &str) -> Option<WaiterInfo> {
        let (index, waiter) = self.standing().find(|(_, waiter)| waiter.owner.short() == id)?;
        let info = self.info(waiter);
        self.set(index, Standing::Removed);
        Some(info)
    }

    /// Removes the waiters that have ignored a call, but never the asker. Returns how many of them had a place.
    ///
    /// `free_since` is the second of the store's clock since which the holders are as they are now.
    pub(super) fn evict(
        &mut self,
        holders: &[Holder],
        free_since: Option<u64>,
        asker: Option<Asker>,
    ) -> usize {
        let (before, view, now) = (self.standing().count(), self.view, self.now);
        let has_place = asker.is_some_and(|asker| self.has(asker));
        let is_deserted = !has_place && self.is_deserted(holders, free_since);
        self.remove(|waiter| {
            let is_late =
                waiter.standing != Standing::Resting && view.watch.end_of_waiter(waiter) <= now;
            (is_late || is_deserted) && !asker.is_some_and(|asker| asker.is(waiter))
        });
        before - self.standing().count()
    }

    /// Whether a waiter has fitted for so long that any live one would have entered or evicted it. With this rule, a client
    /// that does not wait is not refused once for each dead waiter.
    fn is_deserted(&self, holders: &[Holder], free_since: Option<u64>) -> bool {
        let longest_ms = self.waiters.iter().map(|waiter| u64::from(waiter.answer_ms)).max();
        let idle_secs =
            self.view.store_secs().zip(free_since).map(|(now, since)| now.saturating_sub(since));
        idle_secs.zip(longest_ms).is_some_and(|(secs, ms)| secs > 3 * ms.div_ceil(1_000))
            && !self.fitting(holders).is_empty()
    }

    /// The waiters that could enter, or that have to give up because they name another number of permits.
    fn fitting(&self, holders: &[Holder]) -> Vec<usize> {
        let mut load: Load = holders.iter().map(|holder| holder.share).collect();
        let mut fits = |waiter: &Waiter| {
            let admission = load.admits(waiter.share);
            load = load.with(waiter.share);
            // A broken lease of the same owner must end first.
            admission != Admission::Wait && holders.iter().all(|it| it.owner != waiter.owner)
        };
        self.standing().filter(|(_, waiter)| fits(waiter)).map(|(index, _)| index).collect()
    }

    pub(super) fn call_those_that_fit(&mut self, holders: &[Holder]) {
        self.call(self.fitting(holders));
    }

    /// If only waiters keep the asker out, this calls the one that does. After evictions it calls more of those before the asker.
    pub(super) fn call_the_blockers(&mut self, held: Load, asker: Asker, evicted: usize) {
        let Some(blocker) = self.blocker(held, asker) else { return };
        let rested = |(index, waiter): (usize, &Waiter)| self.has_rested(waiter).then_some(index);
        let suspects = self.before(asker).filter_map(rested).take(evicted * CALLS_PER_EVICTION);
        self.call(suspects.chain(rested(blocker)).collect::<Vec<_>>());
    }

    /// A request that finds no room tries at each look. So it calls only when all have been silent for long.
    fn call_the_oldest(&mut self, has_room: bool) {
        let old_secs = self.view.store_secs().unwrap_or(0).saturating_sub(OLD_SECS);
        let since = |(index, waiter): (usize, &Waiter)| Some((waiter.term.at?, index));
        let mut old: Vec<_> =
            self.standing().filter_map(since).filter(|(at, _)| *at < old_secs).collect();
        if !has_room && old.len() < self.waiters.len() {
            return;
        }
        old.sort_unstable();
        let called = self.waiters.iter().filter(|it| it.standing != Standing::Resting).count();
        self.call(
            old.into_iter().take(OLD_CALLS_MAX.saturating_sub(called)).map(|(_, index)| index),
        );
    }

    fn has_rested(&self, waiter: &Waiter) -> bool {
        self.end_of(waiter) <= self.now
    }

    /// A second call does not give a waiter more time.
    fn call(&mut self, indexes: impl IntoIterator<Item = usize>) {
        for index in indexes {
            if self.waiters.get(index).is_some_and(|waiter| waiter.standing == Standing::Resting) {
                self.set(index, Standing::Called);
            }
        }
    }

    fn set(&mut self, index: usize, standing: Standing) {
        let term = self.term(0);
        if let Some(waiter) = self.waiters.get_mut(index) {
            (waiter.standing, waiter.term) = (standing, Term { ttl_ms: waiter.answer_ms, ..term });
            self.is_changed = true;
        }
    }

    fn term(&self, ttl_ms: u32) -> Term {
        Term { write: self.write.clone(), ttl_ms, at: None }
    }

    fn remove(&mut self, is_meant: impl Fn(&Waiter) -> bool) {
        let before = self.waiters.len();
        self.waiters.retain(|waiter| !is_meant(waiter));
        self.is_changed |= self.waiters.len() < before;
    }

    pub(super) fn infos(&self) -> Vec<WaiterInfo> {
        self.standing().map(|(_, waiter)| self.info(waiter)).collect()
    }

    fn info(&self, waiter: &Waiter) -> WaiterInfo {
        WaiterInfo {
            share: waiter.share,
            waited_for: waiter.since.and_then(|since| self.view.age(since)),
            ..WaiterInfo::new(&waiter.owner, waiter.who.clone().into())
        }
    }
}
