//! The next version of a lock's record, and each step that makes one. No I/O.

use std::{num::NonZeroU64, time::Duration};

use super::{
    format::{Holder, Record, Term},
    queue::{Asker, Queue},
    slot::View,
};
use crate::{
    Activity, HolderInfo, LockName, OwnerId, Result, Share, StoreId, Ttl, WaiterInfo,
    clock::Instant,
    net::write_id::WriteId,
    spi::{Admission, Load, Refusal, Request, no_downgrade, not_held, other_total},
};

/// How many earlier terms with longer TTLs a holder keeps. Beyond that, the two earliest are merged.
const LONGER_TERMS_MAX: usize = 8;

/// The longest time in which requests leave the record to a holder that is late. A detached lease is not renewed at all.
const QUIET_MAX: Duration = Duration::from_secs(10);

/// A step's result, and whether it holds only once the draft is written.
pub(super) enum Decision<T> {
    Write(T),
    Leave(T),
}

impl<T> Decision<T> {
    pub(super) fn write_if(is_changed: bool, value: T) -> Self {
        if is_changed { Self::Write(value) } else { Self::Leave(value) }
    }
}

/// Whose lease a call means.
#[derive(Clone, Copy)]
pub(super) struct Whose {
    pub(super) owner: OwnerId,
    /// A late copy of the owner's first write can create a deleted record again. That is another grant, with another token.
    pub(super) token: Option<NonZeroU64>,
}

impl Whose {
    pub(super) fn owner(owner: OwnerId) -> Self {
        Self { owner, token: None }
    }

    fn is(self, holder: &Holder) -> bool {
        holder.owner == self.owner && self.token.is_none_or(|token| holder.token == Some(token))
    }
}

/// Whether a request waits if it cannot enter.
#[derive(Clone, Copy)]
pub(super) enum Stay {
    No,
    Yes { answer_limit: Duration, may_join: bool },
}

/// What has become of a request.
pub(super) enum Turn {
    Granted,
    Blocked(Box<Blocked>),
    /// An operator has removed it from the queue.
    Removed,
}

/// Why a request has to wait.
pub(super) struct Blocked {
    holder: Option<HolderInfo>,
    waiter: Option<WaiterInfo>,
    /// How many waiters are before it.
    pub(super) place: usize,
    /// When the request would next write, unless the record changes.
    pub(super) acts_at: Option<Instant>,
    /// The shortest TTL of a holder, or else the request's.
    pub(super) ttl: Duration,
    /// The [number](View::number) of the version that has blocked it.
    pub(super) seen: u64,
    /// The token of the latest grant.
    pub(super) token: Option<NonZeroU64>,
}

impl Blocked {
    pub(super) fn into_refusal(self) -> Refusal {
        Refusal::by(self.holder).behind(self.waiter)
    }
}

pub(super) struct Draft<'a> {
    name: &'a LockName,
    view: &'a View,
    /// Without the holders whose leases have ended.
    record: Record,
    ended: Vec<Holder>,
    pub(super) queue: Queue<'a>,
    now: Instant,
    /// An earlier write of this call may have been made, although the record does not show it.
    pub(super) may_have_written: bool,
    /// The store has refused a write of this call because of its rate.
    pub(super) is_throttled: bool,
    /// Other clients' writes have won for half of this call's time.
    pub(super) is_outrun: bool,
}

impl<'a> Draft<'a> {
    pub(super) fn new(name: &'a LockName, view: &'a View, store: StoreId) -> Self {
        let (now, mut record) = (Instant::now(), Record::new(store));
        let all = view.record.iter().flat_map(|old| old.holders.clone()).collect::<Vec<_>>();
        let (live, ended) = all.into_iter().partition(|holder| now < view.watch.end_of(holder));
        (record.token, record.holders) = (view.record.as_ref().and_then(|old| old.token), live);
        record.released = view.record.as_ref().and_then(|old| old.released.clone());
        let queue = Queue::new(view, record.write.clone(), now);
        let (may_have_written, is_throttled, is_outrun) = Default::default();
        Self { name, view, record, ended, queue, now, may_have_written, is_throttled, is_outrun }
    }

    pub(super) fn into_record(mut self) -> Record {
        self.queue.call_those_that_fit(&self.record.holders);
        let record = Record { waiters: self.queue.into_waiters(), ..self.record };
        Record { name: (!record.is_free()).then(|| self.name.to_string()), ..record }
    }

    /// Grants, or renews what the owner has. Otherwise the request does its part for the queue, and stays in it or leaves.
    pub(super) fn acquire(
        &mut self,
        request: &Request,
        asker: Asker,
        stay: Stay,
    ) -> Decision<Result<Turn>> {
        let Asker { owner, share } = asker;
        if let Decision::Write(Ok(())) = self.renew(Whose::owner(owner), request.ttl()) {
            return Decision::Write(Ok(Turn::Granted));
        }
        if self.queue.has_removed(asker) {
            self.queue.leave(owner, Some(share));
            return Decision::Write(Ok(Turn::Removed));
        }
        let evicted = self.evict(Some(asker));
        // A broken lease of the same owner must end first.
        let held =
            |holder: &Holder| if holder.owner == owner { Share::Exclusive } else { holder.share };
        let held: Load = self.record.holders.iter().map(held).collect();
        let has_place = self.queue.has(asker);
        let has_room = has_place || !self.view.is_full || self.record.holders.is_empty();
        let admission = self.queue.admits(held, asker);
        if admission == Admission::Enter && has_room {
            self.grant(request, owner);
            return Decision::Write(Ok(Turn::Granted));
        }
        self.queue.call_the_blockers(held, asker, evicted);
        match stay {
            Stay::Yes { answer_limit, may_join }
                if !matches!(admission, Admission::OtherTotal(_)) =>
            {
                if has_place || may_join && !self.is_throttled && self.quiet_until().is_none() {
                    self.queue.stay(asker, answer_limit, request.identity());
                }
            }
            _ => self.queue.leave(owner, Some(share)),
        }
        self.queue.call_those_that_fit(&self.record.holders);
        let turn = match admission {
            Admission::OtherTotal(total) => Err(other_total(self.name, share, total)),
            _ => Ok(Turn::Blocked(self.blocked(held, asker, request.ttl()).into())),
        };
        // A client that loses each race still has to get its answer in time. The queue can do without this write.
        Decision::write_if(self.queue.is_changed() && !self.is_outrun, turn)
    }

    /// If the only holder's renewal is overdue: until when no request joins the queue.
    ///
    /// A renewal needs a whole round trip in which nobody else writes. Requests that join and leave could deny a far holder that.
    /// Several holders get no such time: theirs could follow each other without end, and so starve a writer.
    fn quiet_until(&self) -> Option<Instant> {
        let [holder @ Holder { closing: false, .. }] = &self.record.holders[..] else {
            return None;
        };
        let (ttl, left) = (holder.term.ttl(), self.left_of(&holder.term));
        let overdue_for = ttl.saturating_sub(left).checked_sub(ttl * 4 / 10)?;
        let rest = (ttl * 3 / 10).min(QUIET_MAX).saturating_sub(overdue_for);
        // By the store's clock, the rest stays the same for a second.
        (!rest.is_zero()).then(|| self.now + rest.max(Duration::from_millis(500)))
    }

    /// Removes the waiters that have ignored a call, but never the asker. Returns how many of them had a place.
    pub(super) fn evict(&mut self, asker: Option<Asker>) -> usize {
        // A waiter sees the end of a term late: by the margin, and by 1 % of the TTL.
        let seen_after = |term: &Term| (term.ttl() * 101 / 100 + self.view.margin).as_secs() + 1;
        let end_secs = |term: &Term| Some(term.at?.saturating_add(seen_after(term)));
        let ends = self.ended.iter().flat_map(Holder::terms).filter_map(end_secs);
        let free_since = self.view.written_secs.map(|written| ends.fold(written, u64::max));
        self.queue.evict(&self.record.holders, free_since, asker)
    }

    fn grant(&mut self, request: &Request, owner: OwnerId) {
        self.queue.leave(owner, None);
        let next = self.record.token.map(|token| token.saturating_add(1));
        self.record.token = next.max(self.view.floor);
        self.record.holders.push(Holder {
            owner,
            token: self.record.token,
            share: request.share(),
            closing: false,
            term: self.new_term(request.ttl()),
            longer: Vec::new(),
            since: self.view.store_secs(),
            who: request.identity().as_ref().into(),
        });
    }

    fn new_term(&self, ttl: Ttl) -> Term {
        let ttl_ms = ttl.get().as_millis().try_into().unwrap_or(u32::MAX);
        Term { write: self.record.write.clone(), ttl_ms, at: None }
    }

    fn blocked(&self, held: Load, asker: Asker, asked: Ttl) -> Blocked {
        let holders = || self.record.holders.iter();
        let ends = holders().map(|holder| self.view.watch.end_of(holder));
        let joins_at = self.quiet_until().filter(|_| !self.queue.has(asker));
        Blocked {
            holder: self.holders().next(),
            waiter: self.queue.reason(held, asker),
            place: self.queue.count_before(asker),
            acts_at: ends.chain(self.queue.next_duty(held, asker)).chain(joins_at).min(),
            ttl: holders().map(|holder| holder.term.ttl()).min().unwrap_or(asked.get()),
            seen: self.view.number,
            token: self.record.token,
        }
    }

    /// Starts a new term. What is left of a longer one stays.
    pub(super) fn renew(&mut self, whose: Whose, ttl: Ttl) -> Decision<Result<()>> {
        let (term, now, watch) = (self.new_term(ttl), self.now, &self.view.watch);
        let Some(own) = self.unbroken(whose) else { return self.lost(whose) };
        let outlasts = |old: &&Term| old.ttl_ms > term.ttl_ms && now < watch.end_of_term(old);
        own.longer = own.terms().filter(outlasts).cloned().collect();
        if own.longer.len() > LONGER_TERMS_MAX {
            // Merges the two earliest terms: the later start with the longer TTL covers both.
            let earliest = own.longer.pop().map_or(0, |term| term.ttl_ms);
            own.longer
                .last_mut()
                .into_iter()
                .for_each(|term| term.ttl_ms = term.ttl_ms.max(earliest));
        }
        own.term = term;
        Decision::Write(Ok(()))
    }

    pub(super) fn downgrade(&mut self, owner: OwnerId) -> Decision<Result<()>> {
        let name = self.name;
        let Some(own) = self.unbroken(Whose::owner(owner)) else {
            return self.lost(Whose::owner(owner));
        };
        match std::mem::replace(&mut own.share, Share::Shared) {
            Share::Exclusive => Decision::Write(Ok(())),
            Share::Shared => Decision::Leave(Ok(())),
            Share::Permits(_) => Decision::Leave(Err(no_downgrade(name))),
        }
    }

    pub(super) fn set_activity(
        &mut self,
        owner: OwnerId,
        activity: Option<&Activity>,
    ) -> Decision<Result<()>> {
        let Some(own) = self.record.holders.iter_mut().find(|holder| holder.owner == owner) else {
            return self.lost(Whose::owner(owner));
        };
        let activity = activity.map(Activity::to_stored);
        Decision::write_if(
            std::mem::replace(&mut own.who.activity, activity.clone()) != activity,
            Ok(()),
        )
    }

    /// Says whether the lease was held. One that has ended is removed too, so that nobody else has to watch it.
    pub(super) fn release(&mut self, whose: Whose) -> Decision<bool> {
        let before = self.record.holders.len();
        self.record.holders.retain(|holder| !whose.is(holder));
        match self.record.holders.len() < before {
            true => {
                self.record.released = Some(self.record.write.clone());
                Decision::Write(true)
            }
            false => Decision::write_if(self.ended.iter().any(|holder| whose.is(holder)), false),
        }
    }

    /// Releases, unless another write than `last` has started a term that still runs.
    pub(super) fn abandon(&mut self, whose: Whose, last: &WriteId) -> Decision<bool> {
        if self.has_other_term(whose, last) { Decision::Leave(false) } else { self.release(whose) }
    }

    /// The id that this draft's write would have.
    pub(super) fn write_id(&self) -> &WriteId {
        &self.record.write
    }

    /// The holder's share, if this write has started its latest term and it may still renew.
    pub(super) fn share_renewed_by(&self, whose: Whose, write: &WriteId) -> Option<Share> {
        let own = self.record.holders.iter().find(|own| whose.is(own) && !own.closing)?;
        (own.term.write == *write).then_some(own.share)
    }

    /// Whether a client of an earlier store has written the known version.
    pub(super) fn is_of_another_store(&self) -> bool {
        self.view.record.as_ref().is_some_and(|old| old.store != self.record.store)
    }

    /// The number of the write that has started the holder's latest term.
    pub(super) fn version(&self, whose: Whose) -> Option<u64> {
        let own = self.record.holders.iter().find(|own| whose.is(own))?;
        Some(own.term.write.number())
    }

    /// Whether another write than `last` has started a term of this holder that still runs.
    pub(super) fn has_other_term(&self, whose: Whose, last: &WriteId) -> bool {
        let is_anothers =
            |term: &Term| term.write != *last && self.now < self.view.watch.end_of_term(term);
        self.record.holders.iter().any(|own| whose.is(own) && own.terms().any(is_anothers))
    }

    /// Forbids the renewals of these holders. Says whether that changes anything.
    pub(super) fn close(&mut self, victims: &[Whose]) -> bool {
        let open = self.record.holders.iter_mut().filter(|holder| !holder.closing);
        let hit = open.filter(|holder| victims.iter().any(|victim| victim.is(holder)));
        hit.map(|holder| holder.closing = true).count() > 0
    }

    pub(super) fn has_write_under_way(&self) -> bool {
        self.view.has_write_under_way
    }

    pub(super) fn is_taken(&self) -> bool {
        self.record.holders.iter().any(|holder| holder.share.is_exclusive())
    }

    pub(super) fn has_ended_holders(&self) -> bool {
        !self.ended.is_empty()
    }

    fn unbroken(&mut self, whose: Whose) -> Option<&mut Holder> {
        self.record.holders.iter_mut().find(|holder| whose.is(holder) && !holder.closing)
    }

    /// A lease that has ended is removed, so that no client with another view of the time renews it afterwards.
    fn lost(&self, whose: Whose) -> Decision<Result<()>> {
        let has_ended = self.ended.iter().any(|holder| whose.is(holder));
        Decision::write_if(has_ended, Err(not_held(self.name)))
    }

    /// The grants of the holder that is shown as `only`, or of all. Those that have ended count too: a renewal may be on its way.
    pub(super) fn grants(&self, only: Option<&str>) -> Vec<Whose> {
        let all = self.record.holders.iter().chain(&self.ended);
        let meant = all.filter(|holder| only.is_none_or(|only| holder.owner.short() == only));
        meant.map(|holder| Whose { owner: holder.owner, token: holder.token }).collect()
    }

    /// The earliest holder that has one of these grants.
    pub(super) fn first_of(&self, grants: &[Whose]) -> Option<HolderInfo> {
        let is_meant = |holder: &Holder| grants.iter().any(|whose| whose.is(holder));
        self.holders().nth(self.record.holders.iter().position(is_meant)?)
    }

    pub(super) fn holders(&self) -> impl Iterator<Item = HolderInfo> {
        self.record.holders.iter().map(|holder| HolderInfo {
            held_for: holder.since.and_then(|since| self.view.age(since)),
            ends_in: holder.terms().map(|term| self.left_of(term)).max(),
            ..holder.info(self.name)
        })
    }

    /// The time that is left of a term. It ends no lease, so the store's clock counts without a margin.
    fn left_of(&self, term: &Term) -> Duration {
        let age = term.at.and_then(|at| self.view.age(at.saturating_add(1))).unwrap_or_default();
        term.ttl().saturating_sub(age).min(self.view.watch.end_of_term(term).since(self.now))
    }
}
