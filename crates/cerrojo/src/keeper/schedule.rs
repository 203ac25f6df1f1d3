//! The keeper's task and its timetable. One task on each runtime starts all work when it is due.

use std::{
    collections::{BTreeMap, VecDeque},
    panic::{AssertUnwindSafe, catch_unwind},
    pin::Pin,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError, Weak,
        atomic::{AtomicU64, Ordering},
    },
    task::{Context, Poll},
    time::Duration,
};

use futures_util::{StreamExt, stream::FuturesUnordered};
use tokio::{
    runtime::{self, Handle},
    sync::Notify,
};

use crate::{
    clock::{self, Instant},
    runtime::scheduling::evict_lifo_slot,
};

/// A future that owns all that it needs.
pub(crate) type Work<T> = Pin<Box<dyn Future<Output = T> + Send>>;

/// How many entries are started together. Other calls to the store can go between two portions.
const PORTION: usize = 1_000;
/// How long the next portion waits for this one, so that a call that hangs delays no other lease.
const PORTION_WAIT_MAX: Duration = Duration::from_millis(50);
/// How long the idle task waits for new entries before it ends.
const LINGER: Duration = Duration::from_secs(1);

/// An entry of the schedule: a lease, a call that may become slow, or a waiter with a deadline.
pub(crate) trait Scheduled: Send + Sync {
    /// The work, if there is any.
    fn on_due(self: Arc<Self>, ticket: Ticket) -> Option<Work<()>>;

    /// The runtime has ended, so the entry will never be due.
    fn on_shutdown(self: Arc<Self>) {}
}

/// The key of an entry in its timetable.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Due {
    at: Instant,
    /// Unique within one schedule.
    number: u64,
}

/// Held by each entry of a portion while it works. The next portion starts when all tickets are dropped.
pub(crate) type Ticket = Arc<Portion>;

#[derive(Debug)]
pub(crate) struct Portion(Arc<Notify>);

impl Drop for Portion {
    fn drop(&mut self) {
        self.0.notify_one();
    }
}

/// The schedule of one locker.
#[derive(Default)]
pub(crate) struct Schedule {
    /// One for each runtime.
    timetables: Mutex<Vec<Timetable>>,
    last: AtomicU64,
}

struct Timetable {
    runtime: runtime::Id,
    order: BTreeMap<Due, Arc<dyn Scheduled>>,
    /// Work to start as soon as possible.
    submitted: VecDeque<Work<()>>,
    /// When the task wakes by itself.
    alarm: Instant,
    woken: Arc<Notify>,
}

impl std::fmt::Debug for Schedule {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Schedule").finish_non_exhaustive()
    }
}

impl Schedule {
    /// Adds an entry that is due at `at`. `runtime` is the current runtime. `None`: there is no runtime.
    pub(crate) fn add(
        self: &Arc<Self>,
        runtime: runtime::Id,
        at: Instant,
        entry: Arc<dyn Scheduled>,
    ) -> Option<Due> {
        let due = Due { at, number: self.last.fetch_add(1, Ordering::Relaxed) };
        let mut timetables = self.timetables();
        if let Some(timetable) =
            timetables.iter_mut().find(|timetable| timetable.runtime == runtime)
        {
            timetable.order.insert(due, entry);
            // For a later entry the task wakes in time anyway.
            let is_early = at < timetable.alarm;
            timetable.alarm = timetable.alarm.min(at);
            let woken = is_early.then(|| Arc::clone(&timetable.woken));
            drop(timetables);
            if let Some(task) = woken {
                task.notify_one();
                evict_lifo_slot();
            }
            return Some(due);
        }
        let runtime = Handle::try_current().ok()?;
        let mut timetable = Timetable::new(runtime.id());
        timetable.order.insert(due, entry);
        let task = Task { schedule: Arc::clone(self), woken: Arc::clone(&timetable.woken) };
        timetables.push(timetable);
        // A runtime that is ending drops the task at once, and the task then locks the timetables to remove its own.
        drop(timetables);
        drop(runtime.spawn(task.run()));
        evict_lifo_slot();
        Some(due)
    }

    /// Removes an entry.
    pub(crate) fn remove(&self, runtime: runtime::Id, due: Due) {
        let mut timetables = self.timetables();
        let timetable = timetables.iter_mut().find(|timetable| timetable.runtime == runtime);
        let removed = timetable.and_then(|timetable| timetable.order.remove(&due));
        // The entry's destructor must not run under the mutex.
        drop(timetables);
        drop(removed);
    }

    /// Replaces the entry `due` by work to start now. Returns the work if the runtime has ended.
    pub(crate) fn submit(
        &self,
        runtime: runtime::Id,
        due: Option<Due>,
        work: Work<()>,
    ) -> Option<Work<()>> {
        let mut timetables = self.timetables();
        let Some(timetable) = timetables.iter_mut().find(|timetable| timetable.runtime == runtime)
        else {
            return Some(work);
        };
        let removed = due.and_then(|due| timetable.order.remove(&due));
        let was_empty = timetable.submitted.is_empty();
        timetable.submitted.push_back(work);
        let task = Arc::clone(&timetable.woken);
        drop(timetables);
        drop(removed);
        if was_empty {
            task.notify_one();
            evict_lifo_slot();
        }
        None
    }

    fn timetables(&self) -> MutexGuard<'_, Vec<Timetable>> {
        self.timetables.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Timetable {
    fn new(runtime: runtime::Id) -> Self {
        let (order, submitted, woken) = (BTreeMap::new(), VecDeque::new(), Arc::default());
        Self { runtime, order, submitted, alarm: Instant::from_nanos(0), woken }
    }

    fn is_empty(&self) -> bool {
        self.order.is_empty() && self.submitted.is_empty()
    }

    /// Takes out the entries and the work to start now, as far as the portion has room.
    fn next(&mut self, in_progress: &mut InProgress, now: Instant) -> Next {
        // Due entries come first: a lease is lost when its renewal waits too long.
        let mut due = Vec::new();
        while in_progress.room > 0
            && let Some(first) = self.order.first_entry().filter(|first| first.key().at <= now)
        {
            due.push(first.remove());
            in_progress.room -= 1;
        }
        let count = self.submitted.len().min(in_progress.room);
        let submitted: Vec<_> = self.submitted.drain(..count).collect();
        in_progress.room -= count;
        self.alarm = match self.order.first_key_value() {
            _ if in_progress.room == 0 => in_progress.until,
            // The entry may be removed meanwhile, and then the task should end.
            Some((first, _)) => first.at.min((now + LINGER).floor_to(LINGER)),
            None => now + LINGER,
        };
        Next { submitted, due, alarm: self.alarm }
    }
}

/// The task of one runtime.
struct Task {
    schedule: Arc<Schedule>,
    woken: Arc<Notify>,
}

/// The work that the task has started.
struct InProgress {
    work: FuturesUnordered<Running>,
    portion: Weak<Portion>,
    /// How many more entries fit into the portion.
    room: usize,
    /// When the next portion starts at the latest.
    until: Instant,
    /// Since when the task has been idle.
    idle_since: Option<Instant>,
}

/// The work and the entries to start now.
struct Next {
    submitted: Vec<Work<()>>,
    due: Vec<Arc<dyn Scheduled>>,
    alarm: Instant,
}

/// Work whose panic ends no other work.
struct Running {
    work: Work<()>,
    _ticket: Option<Ticket>,
}

impl Future for Running {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        // Else all others would be polled in vain before the task yields.
        if !tokio::task::coop::has_budget_remaining() {
            context.waker().wake_by_ref();
            return Poll::Pending;
        }
        // The panic hook has reported the panic already.
        catch_unwind(AssertUnwindSafe(|| self.work.as_mut().poll(context)))
            .unwrap_or(Poll::Ready(()))
    }
}

impl Task {
    async fn run(self) {
        let mut in_progress = InProgress {
            work: FuturesUnordered::new(),
            portion: Weak::new(),
            room: 0,
            until: Instant::from_nanos(0),
            idle_since: None,
        };
        while let Some(alarm) = self.begin(&mut in_progress) {
            let work_goes_on = async {
                while in_progress.work.next().await.is_some() {}
                std::future::pending::<()>().await;
            };
            tokio::select! {
                biased;
                () = self.woken.notified() => {}
                () = work_goes_on => {}
                () = clock::sleep_until(alarm) => {}
            }
        }
    }

    /// Starts the due entries, and returns when to wake next. `None`: the task has been idle long enough to end.
    fn begin(&self, in_progress: &mut InProgress) -> Option<Instant> {
        let Next { submitted, due, alarm } = self.next(in_progress)?;
        if submitted.is_empty() && due.is_empty() {
            return Some(alarm);
        }
        let ticket = in_progress.portion.upgrade();
        let ticket = ticket.unwrap_or_else(|| Arc::new(Portion(Arc::clone(&self.woken))));
        in_progress.portion = Arc::downgrade(&ticket);
        for work in submitted {
            in_progress.work.push(Running { work, _ticket: Some(Arc::clone(&ticket)) });
        }
        for entry in due {
            let ticket = Arc::clone(&ticket);
            let work = catch_unwind(AssertUnwindSafe(|| entry.on_due(ticket)));
            if let Ok(Some(work)) = work {
                in_progress.work.push(Running { work, _ticket: None });
            }
        }
        Some(alarm)
    }

    fn next(&self, in_progress: &mut InProgress) -> Option<Next> {
        let now = Instant::now();
        if in_progress.portion.strong_count() == 0 || now >= in_progress.until {
            (in_progress.portion, in_progress.room, in_progress.until) =
                (Weak::new(), PORTION, now + PORTION_WAIT_MAX);
        }
        let mut timetables = self.schedule.timetables();
        let timetable =
            timetables.iter().position(|timetable| Arc::ptr_eq(&timetable.woken, &self.woken))?;
        let is_idle = in_progress.work.is_empty() && timetables.get(timetable)?.is_empty();
        let idle_since = is_idle.then(|| in_progress.idle_since.unwrap_or(now));
        in_progress.idle_since = idle_since;
        if idle_since.is_some_and(|since| now.since(since) >= LINGER) {
            timetables.swap_remove(timetable);
            return None;
        }
        Some(timetables.get_mut(timetable)?.next(in_progress, now))
    }
}

/// Tells the remaining entries that their runtime has ended. Submitted work is dropped, which runs its clean-up.
impl Drop for Task {
    fn drop(&mut self) {
        let mut timetables = self.schedule.timetables();
        let timetable =
            timetables.iter().position(|timetable| Arc::ptr_eq(&timetable.woken, &self.woken));
        let timetable = timetable.map(|timetable| timetables.swap_remove(timetable));
        drop(timetables);
        if let Some(timetable) = timetable {
            timetable.order.into_values().for_each(Scheduled::on_shutdown);
        }
    }
}
