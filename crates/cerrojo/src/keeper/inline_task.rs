//! A future that the caller's task polls while it is quick. It moves to a task of its own when it is slow, or when the caller
//! drops it.
//!
//! That saves two task switches for each call. The future is polled only on the runtime where it began.

use std::{
    fmt,
    future::Future,
    panic::{AssertUnwindSafe, catch_unwind},
    pin::Pin,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    task::{Context, Poll, Waker},
    time::Duration,
};

use tokio::{runtime::Handle, sync::oneshot};

use super::schedule::{Due, Schedule, Scheduled, Ticket, Work};
use crate::{clock::Instant, runtime::scheduling::evict_lifo_slot};

/// When the work moves to a task of its own. The caller may stop polling while other calls wait for a resource that the work
/// holds, such as a session.
const SPAWN_AFTER: Duration = Duration::from_millis(20);

/// Work that always runs to its end. The output is `None` if the work panicked or its runtime ended first.
pub(crate) struct InlineTask<T: Send + 'static> {
    /// The work before its first poll. The mutex is never locked: it only makes this type `Sync`.
    new: Mutex<Option<Work<T>>>,
    started: Option<Arc<Started<T>>>,
    due: Option<Due>,
    runtime: Handle,
    schedule: Arc<Schedule>,
}

/// Work whose first poll was pending.
struct Started<T> {
    stage: Mutex<Stage<T>>,
}

enum Stage<T> {
    /// The caller polls the work, and is woken when the work moves.
    Inline(Work<T>, Waker),
    /// The caller is polling the work now. If it is due, the caller spawns it afterwards.
    Polling { is_due: bool },
    /// A task of its own polls the work.
    Spawned(oneshot::Receiver<T>),
}

impl<T: Send + 'static> InlineTask<T> {
    pub(crate) fn new(runtime: Handle, schedule: Arc<Schedule>, work: Work<T>) -> Self {
        let new = Mutex::new(Some(work));
        Self { new, started: None, due: None, runtime, schedule }
    }

    /// For work that is handed to a task which may be slow to poll it, or may do so on another runtime.
    pub(super) fn for_another_task(mut self) -> Self {
        if let Some(work) = self.take_new() {
            self.start(work, Waker::noop());
        }
        self
    }

    /// From now on the work is due to move to a task of its own.
    fn start(&mut self, work: Work<T>, caller: &Waker) {
        let started = Arc::new(Started { stage: Mutex::new(Stage::Inline(work, caller.clone())) });
        let at = Instant::now() + SPAWN_AFTER;
        self.due = self.schedule.add(self.runtime.id(), at, Arc::clone(&started) as _);
        self.started = Some(started);
    }

    /// As dropping it, but `kept` lives until the work has ended and its output is dropped.
    pub(super) fn abandon(self, kept: impl Send + 'static) {
        drop(self.runtime.clone().spawn(async move {
            drop(self.await);
            drop(kept);
        }));
        evict_lifo_slot();
    }

    fn take_new(&mut self) -> Option<Work<T>> {
        self.new.get_mut().unwrap_or_else(PoisonError::into_inner).take()
    }

    fn unschedule(&mut self) {
        if let Some(due) = self.due.take() {
            self.schedule.remove(self.runtime.id(), due);
        }
    }
}

impl<T: Send + 'static> Future for InlineTask<T> {
    type Output = Option<T>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<T>> {
        if let Some(mut work) = self.take_new() {
            let polled = poll(&mut work, context);
            if polled.is_pending() {
                self.start(work, context.waker());
            }
            return polled;
        }
        let polled = self
            .started
            .as_ref()
            .map_or(Poll::Ready(None), |started| started.poll(&self.runtime, context));
        if polled.is_ready() {
            self.unschedule();
        }
        polled
    }
}

/// The panic hook has reported a panic already.
fn poll<T>(work: &mut Work<T>, context: &mut Context<'_>) -> Poll<Option<T>> {
    let polled = catch_unwind(AssertUnwindSafe(|| work.as_mut().poll(context)));
    polled.map_or(Poll::Ready(None), |polled| polled.map(Some))
}

impl<T: Send + 'static> Started<T> {
    fn stage(&self) -> MutexGuard<'_, Stage<T>> {
        self.stage.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn poll(&self, runtime: &Handle, context: &mut Context<'_>) -> Poll<Option<T>> {
        let before = std::mem::replace(&mut *self.stage(), Stage::Polling { is_due: false });
        let mut answer = match before {
            Stage::Polling { .. } => return Poll::Ready(None),
            Stage::Spawned(answer) => answer,
            // Another runtime may have no timers, and has no keeper for the lease.
            Stage::Inline(work, _) if !runs_here(runtime) => spawn(runtime, work),
            Stage::Inline(mut work, _) => {
                let polled = poll(&mut work, context);
                if polled.is_ready() {
                    return polled;
                }
                let mut stage = self.stage();
                if !matches!(*stage, Stage::Polling { is_due: true }) {
                    *stage = Stage::Inline(work, context.waker().clone());
                    return Poll::Pending;
                }
                drop(stage);
                spawn(runtime, work)
            }
        };
        let polled = Pin::new(&mut answer).poll(context);
        if polled.is_pending() {
            *self.stage() = Stage::Spawned(answer);
        }
        polled.map(Result::ok)
    }

    /// Takes the work from the caller, which then only waits for the output.
    fn take_over(&self) -> Option<impl Future<Output = ()> + use<T>> {
        let mut stage = self.stage();
        match std::mem::replace(&mut *stage, Stage::Polling { is_due: true }) {
            Stage::Inline(work, caller) => {
                let (task, answer) = as_task(work);
                *stage = Stage::Spawned(answer);
                drop(stage);
                caller.wake();
                return Some(task);
            }
            Stage::Polling { .. } => {}
            spawned @ Stage::Spawned(_) => *stage = spawned,
        }
        None
    }
}

fn runs_here(runtime: &Handle) -> bool {
    Handle::try_current().is_ok_and(|here| here.id() == runtime.id())
}

/// The output is dropped if the caller has gone.
fn as_task<T>(work: Work<T>) -> (impl Future<Output = ()>, oneshot::Receiver<T>) {
    let (reply, answer) = oneshot::channel();
    (async { drop(reply.send(work.await)) }, answer)
}

fn spawn<T: Send + 'static>(runtime: &Handle, work: Work<T>) -> oneshot::Receiver<T> {
    let (task, answer) = as_task(work);
    drop(runtime.spawn(task));
    answer
}

impl<T: Send + 'static> Scheduled for Started<T> {
    fn on_due(self: Arc<Self>, _: Ticket) -> Option<Work<()>> {
        drop(self.take_over().map(tokio::spawn));
        None
    }

    /// The work ends with its runtime, as a task does.
    fn on_shutdown(self: Arc<Self>) {
        drop(self.take_over());
    }
}

impl<T: Send + 'static> Drop for InlineTask<T> {
    fn drop(&mut self) {
        self.unschedule();
        let started = self.started.take().map(|started| {
            std::mem::replace(&mut *started.stage(), Stage::Polling { is_due: false })
        });
        let work = match started {
            Some(Stage::Inline(work, _)) => Some(work),
            Some(_) => None,
            None => self.take_new(),
        };
        if let Some(work) = work {
            // A runtime that has ended drops it.
            drop(self.runtime.spawn(work));
            evict_lifo_slot();
        }
    }
}

impl<T: Send + 'static> fmt::Debug for InlineTask<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("InlineTask").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clock;

    fn task<T: Send + 'static>(work: impl Future<Output = T> + Send + 'static) -> InlineTask<T> {
        InlineTask::new(Handle::current(), Arc::default(), Box::pin(work))
    }

    async fn begin<T: Send + 'static>(task: &mut InlineTask<T>) {
        let polled =
            std::future::poll_fn(|context| Poll::Ready(Pin::new(&mut *task).poll(context)));
        assert!(polled.await.is_pending());
    }

    #[tokio::test]
    async fn what_is_dropped_on_its_way_goes_on() {
        let ((go, gone), (reply, told)) = (oneshot::channel(), oneshot::channel());
        let mut task = task(async {
            gone.await.unwrap();
            reply.send(7).unwrap();
        });
        begin(&mut task).await;
        drop(task);
        go.send(()).unwrap();
        assert_eq!(told.await, Ok(7));
    }

    #[tokio::test(start_paused = true)]
    async fn what_nobody_looks_at_goes_on_and_its_answer_is_there() {
        let (reply, told) = oneshot::channel();
        let mut task = task(async {
            clock::sleep(SPAWN_AFTER * 3).await;
            reply.send(()).unwrap();
            7
        });
        begin(&mut task).await;
        told.await.unwrap();
        assert_eq!(task.await, Some(7));
    }

    #[tokio::test(start_paused = true)]
    async fn what_panics_has_no_answer() {
        assert_eq!(task::<()>(async { panic!("on purpose") }).await, None);
        let late = task::<()>(async {
            clock::sleep(SPAWN_AFTER * 3).await;
            panic!("on purpose");
        });
        assert_eq!(late.await, None);
    }
}
