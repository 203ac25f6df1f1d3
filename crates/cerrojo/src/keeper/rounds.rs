//! What is to be looked after, by the time at which it is due: one task on each runtime sees to all of it.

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
    runtime::scheduling::let_others_take_it,
};

/// A future that owns all that it needs.
pub(crate) type Work<T> = Pin<Box<dyn Future<Output = T> + Send>>;

/// How many are begun together, so that other calls to the store get their turn in between.
const PORTION: usize = 1_000;
/// After how long the next ones are begun, though some of those before have no answer yet: a store that hangs holds up nobody else.
const PATIENCE: Duration = Duration::from_millis(50);
/// For how long the task waits for something new before it ends.
const LINGER: Duration = Duration::from_secs(1);

/// What has to be looked after at a certain time.
pub(crate) trait Attended: Send + Sync {
    /// The work, if there is any.
    fn is_due(self: Arc<Self>, ticket: Ticket) -> Option<Work<()>>;

    /// The runtime has ended: nobody looks after it any more.
    fn is_left(self: Arc<Self>) {}
}

/// Its place in the order of its runtime.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Due {
    at: Instant,
    /// Unlike that of any other of the same rounds.
    number: u64,
}

/// Of those that were begun together. The next ones follow when all tickets are gone.
pub(crate) type Ticket = Arc<Portion>;

#[derive(Debug)]
pub(crate) struct Portion(Arc<Notify>);

impl Drop for Portion {
    fn drop(&mut self) {
        self.0.notify_one();
    }
}

/// The rounds of one locker.
#[derive(Default)]
pub(crate) struct Rounds {
    /// By runtime. Mostly there is one.
    rows: Mutex<Vec<Row>>,
    last: AtomicU64,
}

struct Row {
    runtime: runtime::Id,
    order: BTreeMap<Due, Arc<dyn Attended>>,
    /// To be done as soon as possible.
    handed: VecDeque<Work<()>>,
    /// When the task wakes by itself.
    alarm: Instant,
    woken: Arc<Notify>,
}

impl std::fmt::Debug for Rounds {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Rounds").finish_non_exhaustive()
    }
}

impl Rounds {
    /// Has it looked after at `at`, on `runtime`, which is the one that runs here. None: there is none.
    pub(crate) fn add(
        self: &Arc<Self>,
        runtime: runtime::Id,
        at: Instant,
        attended: Arc<dyn Attended>,
    ) -> Option<Due> {
        let due = Due { at, number: self.last.fetch_add(1, Ordering::Relaxed) };
        let mut rows = self.rows();
        if let Some(row) = rows.iter_mut().find(|row| row.runtime == runtime) {
            row.order.insert(due, attended);
            // Else it wakes anyway, and then sees this one.
            let is_early = at < row.alarm;
            row.alarm = row.alarm.min(at);
            let woken = is_early.then(|| Arc::clone(&row.woken));
            drop(rows);
            if let Some(task) = woken {
                task.notify_one();
                let_others_take_it();
            }
            return Some(due);
        }
        let runtime = Handle::try_current().ok()?;
        let mut row = Row::new(runtime.id());
        row.order.insert(due, attended);
        let task = Task { rounds: Arc::clone(self), woken: Arc::clone(&row.woken) };
        rows.push(row);
        // A runtime that is ending drops it at once, and it takes its row away.
        drop(rows);
        drop(runtime.spawn(task.run()));
        let_others_take_it();
        Some(due)
    }

    /// Nobody has to look after it any more.
    pub(crate) fn remove(&self, runtime: runtime::Id, due: Due) {
        let mut rows = self.rows();
        let row = rows.iter_mut().find(|row| row.runtime == runtime);
        let removed = row.and_then(|row| row.order.remove(&due));
        // Its end is none of what happens under the lock.
        drop(rows);
        drop(removed);
    }

    /// Has the work done there, instead of what was due. The work is returned if the runtime has ended.
    pub(crate) fn hand(
        &self,
        runtime: runtime::Id,
        due: Option<Due>,
        work: Work<()>,
    ) -> Option<Work<()>> {
        let mut rows = self.rows();
        let Some(row) = rows.iter_mut().find(|row| row.runtime == runtime) else {
            return Some(work);
        };
        let removed = due.and_then(|due| row.order.remove(&due));
        let was_empty = row.handed.is_empty();
        row.handed.push_back(work);
        let task = Arc::clone(&row.woken);
        drop(rows);
        drop(removed);
        if was_empty {
            task.notify_one();
            let_others_take_it();
        }
        None
    }

    /// Whether there is work that was handed over, and not begun yet.
    pub(crate) fn is_behind(&self) -> bool {
        self.rows().iter().any(|row| !row.handed.is_empty())
    }

    fn rows(&self) -> MutexGuard<'_, Vec<Row>> {
        self.rows.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Row {
    fn new(runtime: runtime::Id) -> Self {
        let (order, handed, woken) = (BTreeMap::new(), VecDeque::new(), Arc::default());
        Self { runtime, order, handed, alarm: Instant::from_nanos(0), woken }
    }

    fn is_empty(&self) -> bool {
        self.order.is_empty() && self.handed.is_empty()
    }

    /// Takes out what is to be begun now, as far as there is room.
    fn next(&mut self, begun: &mut Begun, now: Instant) -> Next {
        // What is due comes first: a lease is lost when it waits for too long.
        let mut due = Vec::new();
        while begun.room > 0
            && let Some(first) = self.order.first_entry().filter(|first| first.key().at <= now)
        {
            due.push(first.remove());
            begun.room -= 1;
        }
        let count = self.handed.len().min(begun.room);
        let handed: Vec<_> = self.handed.drain(..count).collect();
        begun.room -= count;
        self.alarm = match self.order.first_key_value() {
            _ if begun.room == 0 => begun.until,
            // It may be removed meanwhile, and then the task is to end.
            Some((first, _)) => first.at.min((now + LINGER).floor_to(LINGER)),
            None => now + LINGER,
        };
        Next { handed, due, alarm: self.alarm }
    }
}

/// The task of one runtime.
struct Task {
    rounds: Arc<Rounds>,
    woken: Arc<Notify>,
}

/// What the task has begun.
struct Begun {
    work: FuturesUnordered<Running>,
    portion: Weak<Portion>,
    /// How many more may be begun with it.
    room: usize,
    /// When the next ones are begun in any case.
    until: Instant,
    /// Since when there has been nothing to look after.
    idle_since: Option<Instant>,
}

/// What is to be begun now.
struct Next {
    handed: Vec<Work<()>>,
    due: Vec<Arc<dyn Attended>>,
    alarm: Instant,
}

/// One that panics ends no other.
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
        // The panic has been told by its hook.
        catch_unwind(AssertUnwindSafe(|| self.work.as_mut().poll(context)))
            .unwrap_or(Poll::Ready(()))
    }
}

impl Task {
    async fn run(self) {
        let mut begun = Begun {
            work: FuturesUnordered::new(),
            portion: Weak::new(),
            room: 0,
            until: Instant::from_nanos(0),
            idle_since: None,
        };
        while let Some(alarm) = self.begin(&mut begun) {
            let work_goes_on = async {
                while begun.work.next().await.is_some() {}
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

    /// Begins what is due, and says when to look again. None: there has been nothing to look after for a while.
    fn begin(&self, begun: &mut Begun) -> Option<Instant> {
        let Next { handed, due, alarm } = self.next(begun)?;
        if handed.is_empty() && due.is_empty() {
            return Some(alarm);
        }
        let ticket = begun.portion.upgrade();
        let ticket = ticket.unwrap_or_else(|| Arc::new(Portion(Arc::clone(&self.woken))));
        begun.portion = Arc::downgrade(&ticket);
        for work in handed {
            begun.work.push(Running { work, _ticket: Some(Arc::clone(&ticket)) });
        }
        for attended in due {
            let ticket = Arc::clone(&ticket);
            let work = catch_unwind(AssertUnwindSafe(|| attended.is_due(ticket)));
            if let Ok(Some(work)) = work {
                begun.work.push(Running { work, _ticket: None });
            }
        }
        Some(alarm)
    }

    fn next(&self, begun: &mut Begun) -> Option<Next> {
        let now = Instant::now();
        if begun.portion.strong_count() == 0 || now >= begun.until {
            (begun.portion, begun.room, begun.until) = (Weak::new(), PORTION, now + PATIENCE);
        }
        let mut rows = self.rounds.rows();
        let row = rows.iter().position(|row| Arc::ptr_eq(&row.woken, &self.woken))?;
        let is_idle = begun.work.is_empty() && rows.get(row)?.is_empty();
        let idle_since = is_idle.then(|| begun.idle_since.unwrap_or(now));
        begun.idle_since = idle_since;
        if idle_since.is_some_and(|since| now.since(since) >= LINGER) {
            rows.swap_remove(row);
            return None;
        }
        Some(rows.get_mut(row)?.next(begun, now))
    }
}

/// When it ends with its runtime, nobody looks after what is left. What was handed over is dropped, and knows what to do then.
impl Drop for Task {
    fn drop(&mut self) {
        let mut rows = self.rounds.rows();
        let row = rows.iter().position(|row| Arc::ptr_eq(&row.woken, &self.woken));
        let row = row.map(|row| rows.swap_remove(row));
        drop(rows);
        if let Some(row) = row {
            row.order.into_values().for_each(Attended::is_left);
        }
    }
}
