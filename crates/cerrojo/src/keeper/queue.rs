//! The queue in which the tasks of one locker wait for a name, so that the store sees few waiters of each locker.
//!
//! A task needs a [`QueueSlot`] to ask the store. Tasks whose shares fit together have slots at the same time. An exclusive hold keeps
//! its slot until it is released, and any other request until it is granted. So a writer waits in the store's queue while this locker
//! reads, and stops new readers there.
//!
//! A hold that is [passed](super::series) takes the next waiter out of the queue, and the slot goes with the lease.

use std::{
    collections::{BTreeMap, HashMap},
    fmt::Debug,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
};

use tokio::{
    runtime::{self, Handle},
    sync::Notify,
};
use tokio_util::task::task_tracker::TaskTrackerToken;

use super::{
    schedule::{Due, Schedule, Scheduled, Ticket, Work},
    series::{Series, SwapAnswer},
    status::LostSignal,
};
use crate::{
    LockName, Share,
    runtime::scheduling::evict_lifo_slot,
    spi::{BoxLease, Request, Wait},
};

/// The names for which tasks of this locker have a slot.
#[derive(Debug, Default)]
pub(crate) struct Queue {
    names: Mutex<Names>,
}

type Names = HashMap<LockName, NameQueue, rapidhash::fast::RandomState>;

#[derive(Debug, Default)]
struct NameQueue {
    /// The share of the first task that has a slot. The others are of the same kind.
    first: Share,
    /// The sum of the [`units`] of all slots.
    units: u16,
    /// The hold that was granted as exclusive, until it ends.
    holder: Option<LostSignal>,
    /// Whether that hold has the slot. A downgrade ends the slot.
    holder_has_slot: bool,
    /// Most names have none.
    waiters: Option<Box<Waiters>>,
}

/// The tasks that wait for a slot.
#[derive(Debug, Default)]
struct Waiters {
    by_arrival: BTreeMap<u64, Arc<Waiter>>,
    last: u64,
}

/// The right to ask the store for one name. It passes to the next waiters when it is dropped.
#[derive(Debug)]
pub(crate) struct QueueSlot {
    /// `None` once a hold has taken the slot over.
    queue: Option<Arc<Queue>>,
    name: LockName,
    share: Share,
}

/// The slot of an exclusive hold. It ends when this is dropped, or earlier with a downgrade.
#[derive(Debug)]
pub(super) struct HeldSlot {
    queue: Arc<Queue>,
    hold: LostSignal,
}

/// One task in the queue.
#[derive(Debug)]
struct Waiter {
    queue: Arc<Queue>,
    name: LockName,
    share: Share,
    wait: Wait,
    number: u64,
    /// For a task that takes a lease from the hold before it.
    successor: Option<Arc<dyn Successor>>,
    woken: Notify,
    /// Whether it has taken its slot or has left.
    is_settled: AtomicBool,
}

/// A waiting task that may join a [`Series`].
pub(crate) trait Successor: Debug + Send + Sync {
    /// Its request, and its runtime.
    fn terms(&self) -> (&Request, runtime::Id);

    /// Says that [`take_lease`](Self::take_lease) or [`await_swap`](Self::await_swap) follows. False: the task is leaving the queue, or its
    /// locker is closed.
    fn promise(&self) -> bool;

    fn is_promised(&self) -> bool;

    /// Starts the task's hold.
    fn take_lease(&self, lease: PassedLease, slot: QueueSlot);

    /// Starts the task's acquisition. Returns the request for the swap, and the way for its answer.
    fn await_swap(&self, slot: QueueSlot) -> (Request, SwapAnswer);

    /// The task waits no longer, and gives up what it was handed. True: it had a promise, and so has left the queue without a slot.
    fn close(&self) -> bool;
}

/// A lease between two holds.
pub(crate) struct PassedLease {
    pub(super) lease: BoxLease,
    pub(super) series: Option<Box<Series>>,
    pub(super) open: TaskTrackerToken,
}

/// A successor that a hold has taken out of the queue, with the slot for it.
pub(super) struct Chosen {
    waiter: Arc<Waiter>,
    successor: Arc<dyn Successor>,
    slot: QueueSlot,
}

/// The caller's side of a waiter, which leaves when this is dropped. A caller may keep its future without polling it, so the keeper
/// also makes the waiter leave at its deadline.
struct Waiting<'a> {
    waiter: Arc<Waiter>,
    schedule: &'a Arc<Schedule>,
    due: Option<(runtime::Id, Due)>,
}

fn units(share: Share) -> u16 {
    match share {
        Share::Permits(permits) => u16::try_from(permits.taken()).unwrap_or(u16::MAX),
        _ => 1,
    }
}

impl NameQueue {
    /// Gives a slot if those who have one leave enough. Permits with another total get one too, so that the store refuses them soon.
    fn admit(&mut self, share: Share) -> bool {
        let room = match (self.first, share) {
            _ if self.units == 0 => u32::MAX,
            (Share::Shared, Share::Shared) => Share::HOLDERS_MAX,
            (Share::Permits(first), Share::Permits(asked)) if first.total() == asked.total() => {
                first.total()
            }
            (Share::Permits(_), Share::Permits(_)) => 2 * Share::HOLDERS_MAX,
            _ => 0,
        };
        let sum = self.units.saturating_add(units(share));
        if u32::from(sum) > room {
            return false;
        }
        if self.units == 0 {
            self.first = share;
        }
        self.units = sum;
        true
    }

    fn admit_newcomer(&mut self, share: Share) -> bool {
        self.waiters.as_ref().is_none_or(|waiters| waiters.by_arrival.is_empty())
            && self.admit(share)
    }

    /// Gives slots to the waiters at the head, and returns them. A waiter past its deadline gets none.
    fn admit_waiters(&mut self) -> Vec<Arc<Waiter>> {
        let mut woken = Vec::new();
        let Some(mut waiters) = self.waiters.take() else { return woken };
        while let Some(next) = waiters.by_arrival.first_entry() {
            if next.get().wait.is_over() && next.get().settle() {
                next.remove();
            } else if self.admit(next.get().share) {
                woken.push(next.remove());
            } else {
                break;
            }
        }
        self.waiters = Some(waiters);
        woken
    }

    /// The waiters at the head that could take the lease of `series` one after the other, with their numbers.
    fn successors(&self, series: &Series) -> impl Iterator<Item = (u64, &Arc<dyn Successor>)> {
        let waiters = self.waiters.iter().flat_map(|waiters| waiters.by_arrival.values());
        waiters.filter(|waiter| !waiter.wait.is_over()).map_while(|waiter| {
            let successor = waiter.successor.as_ref().filter(|it| series.fits(it.terms()))?;
            Some((waiter.number, successor))
        })
    }

    /// The first of them, if `hold` has the slot and that waiter's number is at most `last`.
    fn successor_of(
        &self,
        hold: &LostSignal,
        (series, last): (&Series, u64),
    ) -> Option<(u64, &Arc<dyn Successor>)> {
        let has_slot = self.is_held_by(hold) && self.holder_has_slot;
        self.successors(series).next().filter(|(number, _)| has_slot && *number <= last)
    }

    fn give_up_slot(&mut self, share: Share) {
        self.units = self.units.saturating_sub(units(share));
    }

    fn is_held_by(&self, hold: &LostSignal) -> bool {
        self.holder.as_ref().is_some_and(|holder| holder.address() == hold.address())
    }

    /// Ends the slot of this hold, if it still has it.
    fn give_up_slot_of(&mut self, hold: &LostSignal) {
        if self.is_held_by(hold) && std::mem::take(&mut self.holder_has_slot) {
            self.units = 0;
        }
    }

    fn remove_holder(&mut self, hold: &LostSignal) {
        if self.is_held_by(hold) {
            self.give_up_slot_of(hold);
            self.holder = None;
        }
    }
}

impl Queue {
    /// A slot, if one is free now.
    pub(crate) fn try_slot(self: &Arc<Self>, name: &LockName, share: Share) -> Option<QueueSlot> {
        let is_free = self.names().entry(name.clone()).or_default().admit_newcomer(share);
        is_free.then(|| self.given_slot(name, share))
    }

    /// Waits in first-come order for a slot. `None`: the deadline has passed and others have all slots, or the `successor` was handed
    /// something instead.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future leaves the queue.
    pub(crate) async fn slot_within(
        self: &Arc<Self>,
        (name, share): (&LockName, Share),
        (wait, successor): (Wait, Option<Arc<dyn Successor>>),
        schedule: &Arc<Schedule>,
    ) -> Option<QueueSlot> {
        if let Some(waiter) = self.enter((name, share), wait, successor.clone())
            && !Waiting::new(waiter, schedule).take_slot().await
        {
            return self.try_slot(name, share);
        }
        successor.is_none_or(|it| !it.is_promised()).then(|| self.given_slot(name, share))
    }

    /// Waits for a slot without a deadline.
    #[cfg(test)]
    pub(crate) async fn slot(self: &Arc<Self>, name: &LockName, share: Share) -> QueueSlot {
        self.slot_within((name, share), (Wait::Forever, None), &Arc::default()).await.unwrap()
    }

    /// The hold that has got an exclusive slot. It may have been downgraded since.
    pub(crate) fn holder(&self, name: &LockName) -> Option<LostSignal> {
        self.names().get(name)?.holder.clone()
    }

    /// Ends the slot of this hold, if it has one.
    pub(super) fn give_up_slot_of(&self, hold: &LostSignal) {
        self.change(hold.name(), |of_name| of_name.give_up_slot_of(hold));
    }

    fn given_slot(self: &Arc<Self>, name: &LockName, share: Share) -> QueueSlot {
        QueueSlot { queue: Some(Arc::clone(self)), name: name.clone(), share }
    }

    /// Adds a waiter. `None`: the caller has got a slot at once.
    fn enter(
        self: &Arc<Self>,
        (name, share): (&LockName, Share),
        wait: Wait,
        successor: Option<Arc<dyn Successor>>,
    ) -> Option<Arc<Waiter>> {
        let mut names = self.names();
        let of_name = names.entry(name.clone()).or_default();
        if of_name.admit_newcomer(share) {
            return None;
        }
        let waiters = of_name.waiters.get_or_insert_default();
        waiters.last += 1;
        let (queue, name, number) = (Arc::clone(self), name.clone(), waiters.last);
        let (woken, is_settled) = Default::default();
        let waiter =
            Arc::new(Waiter { queue, name, share, wait, number, successor, woken, is_settled });
        waiters.by_arrival.insert(number, Arc::clone(&waiter));
        Some(waiter)
    }

    /// Changes the queue of one name. Then wakes the waiters that fit, or removes the name.
    fn change(&self, name: &LockName, change: impl FnOnce(&mut NameQueue)) {
        let mut names = self.names();
        let Some((name, mut of_name)) = names.remove_entry(name) else { return };
        change(&mut of_name);
        let woken = of_name.admit_waiters();
        if of_name.units > 0 || of_name.holder.is_some() {
            names.insert(name, of_name);
        }
        drop(names);
        if !woken.is_empty() {
            woken.iter().for_each(|waiter| waiter.woken.notify_one());
            evict_lifo_slot();
        }
    }

    fn names(&self) -> MutexGuard<'_, Names> {
        self.names.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl QueueSlot {
    /// Counts the tasks that wait now, before `request` is sent, and notes them in it as its successors.
    pub(crate) fn plan_series(&self, request: &mut Request, runtime: runtime::Id) -> Box<Series> {
        let mut series = Series::new(request.clone(), runtime);
        let names = self.queue.as_ref().map(|queue| queue.names());
        let of_name = names.as_ref().and_then(|names| names.get(&self.name));
        let successors = of_name.into_iter().flat_map(|of_name| of_name.successors(&series));
        if let Some((count, (number, _))) = (1..=Request::SUCCESSORS_MAX).zip(successors).last() {
            request.set_successors(count);
            series.last = Some(number);
        }
        series
    }

    /// Keeps an exclusive slot for its hold. Any other slot ends.
    pub(super) fn held_by(mut self, hold: &LostSignal) -> Option<HeldSlot> {
        let queue = self.queue.take_if(|_| self.share.is_exclusive())?;
        let mut names = queue.names();
        let of_name = names.get_mut(&self.name)?;
        (of_name.holder, of_name.holder_has_slot) = (Some(hold.clone()), true);
        drop(names);
        Some(HeldSlot { queue, hold: hold.clone() })
    }
}

impl HeldSlot {
    /// Whether the next waiter can take the lease of `series`, and has a number of at most `last`.
    pub(super) fn has_successor(&self, series: &Series, last: u64) -> bool {
        let names = self.queue.names();
        let of_name = names.get(self.hold.name());
        of_name.is_some_and(|of_name| of_name.successor_of(&self.hold, (series, last)).is_some())
    }

    /// Takes that waiter out of the queue, and gives it the slot of this hold.
    pub(super) fn take_successor(&self, series: &Series, last: u64) -> Option<Chosen> {
        let mut names = self.queue.names();
        let of_name = names.get_mut(self.hold.name())?;
        let (number, successor) = of_name.successor_of(&self.hold, (series, last))?;
        let successor = successor.promise().then(|| Arc::clone(successor))?;
        let waiter = of_name.waiters.as_mut()?.by_arrival.remove(&number)?;
        (of_name.holder, of_name.holder_has_slot) = (None, false);
        drop(names);
        let slot = self.queue.given_slot(self.hold.name(), Share::Exclusive);
        Some(Chosen { waiter, successor, slot })
    }
}

impl Chosen {
    /// See [`Successor::take_lease`]. The task is woken on this thread, since waking another one would cost more than the pass.
    pub(super) fn pass(self, lease: PassedLease) {
        self.successor.take_lease(lease, self.slot);
        self.waiter.woken.notify_one();
    }

    /// See [`Successor::await_swap`].
    pub(super) fn begin_swap(self) -> (Request, SwapAnswer) {
        let swap = self.successor.await_swap(self.slot);
        self.waiter.woken.notify_one();
        swap
    }
}

impl Drop for QueueSlot {
    fn drop(&mut self) {
        if let Some(queue) = &self.queue {
            queue.change(&self.name, |of_name| of_name.give_up_slot(self.share));
        }
    }
}

impl Drop for HeldSlot {
    fn drop(&mut self) {
        self.queue.change(self.hold.name(), |of_name| of_name.remove_holder(&self.hold));
    }
}

impl Waiter {
    /// False: it has taken its slot or has left before.
    fn settle(&self) -> bool {
        !self.is_settled.swap(true, Ordering::AcqRel)
    }

    /// A waiter that has not taken the slot or the lease that it was given passes it on.
    fn leave(&self) {
        if !self.settle() || self.successor.as_ref().is_some_and(|it| it.close()) {
            return;
        }
        self.queue.change(&self.name, |of_name| {
            let waiters = of_name.waiters.as_mut();
            if waiters.and_then(|waiters| waiters.by_arrival.remove(&self.number)).is_none() {
                of_name.give_up_slot(self.share);
            }
        });
    }
}

impl Scheduled for Waiter {
    fn on_due(self: Arc<Self>, _: Ticket) -> Option<Work<()>> {
        self.leave();
        None
    }

    fn on_shutdown(self: Arc<Self>) {
        self.leave();
    }
}

impl<'a> Waiting<'a> {
    fn new(waiter: Arc<Waiter>, schedule: &'a Arc<Schedule>) -> Self {
        let due = match (waiter.wait, Handle::try_current().map(|runtime| runtime.id())) {
            (Wait::Until(deadline), Ok(runtime)) => {
                let due = schedule.add(runtime, deadline.instant(), Arc::clone(&waiter) as _);
                due.map(|due| (runtime, due))
            }
            _ => None,
        };
        Self { waiter, schedule, due }
    }

    /// False: the deadline came first.
    async fn take_slot(self) -> bool {
        let waiter = &self.waiter;
        waiter.wait.bound(waiter.woken.notified()).await.is_some() && waiter.settle()
    }
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        if let Some((runtime, due)) = self.due {
            self.schedule.remove(runtime, due);
        }
        self.waiter.leave();
    }
}

#[cfg(test)]
mod tests {
    use std::{
        pin::Pin,
        task::{Context, Poll, Waker},
    };

    use super::*;

    fn poll<F: Future>(future: Pin<&mut F>) -> Option<F::Output> {
        match future.poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(output) => Some(output),
            Poll::Pending => None,
        }
    }

    #[tokio::test]
    async fn one_at_a_time_in_order_and_nothing_stays() {
        let queue = Arc::new(Queue::default());
        let name: LockName = "x".parse().unwrap();
        let first = queue.slot(&name, Share::Exclusive).await;
        let mut second = Box::pin(queue.slot(&name, Share::Exclusive));
        let mut third = Box::pin(queue.slot(&name, Share::Exclusive));
        assert!(poll(second.as_mut()).is_none());
        assert!(poll(third.as_mut()).is_none());
        drop(first);
        assert!(poll(third.as_mut()).is_none());
        let second = second.await;
        drop(third);
        drop(second);
        assert!(queue.names().is_empty());
    }

    #[tokio::test]
    async fn a_waiter_that_leaves_just_as_it_gets_a_slot_passes_it_on() {
        let queue = Arc::new(Queue::default());
        let name: LockName = "x".parse().unwrap();
        let first = queue.slot(&name, Share::Exclusive).await;
        let mut second = Box::pin(queue.slot(&name, Share::Exclusive));
        let mut third = Box::pin(queue.slot(&name, Share::Exclusive));
        assert!(poll(second.as_mut()).is_none() && poll(third.as_mut()).is_none());
        drop(first);
        drop(second);
        drop(poll(third.as_mut()).unwrap());
        assert!(queue.names().is_empty());
    }

    #[tokio::test]
    async fn readers_ask_together_but_not_before_an_earlier_writer() {
        let queue = Arc::new(Queue::default());
        let name: LockName = "x".parse().unwrap();
        let first = queue.slot(&name, Share::Shared).await;
        let mut writer = Box::pin(queue.slot(&name, Share::Exclusive));
        let mut readers = [(); 2].map(|()| Box::pin(queue.slot(&name, Share::Shared)));
        assert!(poll(writer.as_mut()).is_none());
        assert!(readers.iter_mut().all(|reader| poll(reader.as_mut()).is_none()));
        drop(writer);
        let slots = readers.each_mut().map(|reader| poll(reader.as_mut()).unwrap());
        drop((first, slots));
        assert!(queue.names().is_empty());
    }

    #[tokio::test]
    async fn the_store_is_asked_for_no_more_permits_than_the_name_has() {
        let queue = Arc::new(Queue::default());
        let name: LockName = "x".parse().unwrap();
        let permits = |taken| Share::permits(taken, 3).unwrap();
        let two = queue.try_slot(&name, permits(2)).unwrap();
        assert!(queue.try_slot(&name, permits(2)).is_none());
        let one = queue.try_slot(&name, permits(1)).unwrap();
        let mut next = Box::pin(queue.slot(&name, permits(2)));
        assert!(poll(next.as_mut()).is_none());
        drop(one);
        assert!(poll(next.as_mut()).is_none());
        drop(two);
        drop(poll(next.as_mut()).unwrap());
        assert!(queue.names().is_empty());
    }
}
