//! Work that its caller's task does as long as it is quick, and that goes on by itself when it is not, or when the caller goes away.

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

use crate::{
    clock::Instant,
    keeper::rounds::{Attended, Due, Rounds, Ticket, Work},
    runtime::scheduling::let_others_take_it,
};

/// After how long a task of its own does the rest. Its caller may look elsewhere meanwhile, while others wait for what the work has taken.
const PATIENCE: Duration = Duration::from_millis(20);

/// Work of the task that awaits it. `None`: its runtime has ended before it was done, or it has panicked.
pub(crate) struct Errand<T: Send + 'static> {
    /// Until it has to wait for something. Never locked: the mutex lets threads share what only one may poll.
    new: Mutex<Option<Work<T>>>,
    begun: Option<Arc<Begun<T>>>,
    due: Option<Due>,
    runtime: Handle,
    rounds: Arc<Rounds>,
}

/// Work that has to wait for something.
struct Begun<T> {
    place: Mutex<Place<T>>,
}

enum Place<T> {
    /// With its caller, who is to look again when that changes.
    Here(Work<T>, Waker),
    /// Its caller looks at it just now, and then leaves it to a task if it is due.
    Out { is_due: bool },
    /// With a task of its own.
    There(oneshot::Receiver<T>),
}

impl<T: Send + 'static> Errand<T> {
    pub(crate) fn new(runtime: Handle, rounds: Arc<Rounds>, work: Work<T>) -> Self {
        let new = Mutex::new(Some(work));
        Self { new, begun: None, due: None, runtime, rounds }
    }

    fn take_new(&mut self) -> Option<Work<T>> {
        self.new.get_mut().unwrap_or_else(PoisonError::into_inner).take()
    }

    fn forget(&mut self) {
        if let Some(due) = self.due.take() {
            self.rounds.remove(self.runtime.id(), due);
        }
    }
}

impl<T: Send + 'static> Future for Errand<T> {
    type Output = Option<T>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<T>> {
        if let Some(mut work) = self.take_new() {
            let polled = poll(&mut work, context);
            if polled.is_pending() {
                let place = Mutex::new(Place::Here(work, context.waker().clone()));
                let begun = Arc::new(Begun { place });
                let at = Instant::now() + PATIENCE;
                self.due = self.rounds.add(self.runtime.id(), at, Arc::clone(&begun) as _);
                self.begun = Some(begun);
            }
            return polled;
        }
        let polled = self
            .begun
            .as_ref()
            .map_or(Poll::Ready(None), |begun| begun.poll(&self.runtime, context));
        if polled.is_ready() {
            self.forget();
        }
        polled
    }
}

/// A panic has been told by its hook.
fn poll<T>(work: &mut Work<T>, context: &mut Context<'_>) -> Poll<Option<T>> {
    let polled = catch_unwind(AssertUnwindSafe(|| work.as_mut().poll(context)));
    polled.map_or(Poll::Ready(None), |polled| polled.map(Some))
}

impl<T: Send + 'static> Begun<T> {
    fn place(&self) -> MutexGuard<'_, Place<T>> {
        self.place.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn poll(&self, runtime: &Handle, context: &mut Context<'_>) -> Poll<Option<T>> {
        let before = std::mem::replace(&mut *self.place(), Place::Out { is_due: false });
        let mut answer = match before {
            Place::Out { .. } => return Poll::Ready(None),
            Place::There(answer) => answer,
            // Elsewhere there may be no timers, and no keeper for what is granted.
            Place::Here(work, _) if !runs_here(runtime) => go_on(runtime, work),
            Place::Here(mut work, _) => {
                let polled = poll(&mut work, context);
                if polled.is_ready() {
                    return polled;
                }
                let mut place = self.place();
                if !matches!(*place, Place::Out { is_due: true }) {
                    *place = Place::Here(work, context.waker().clone());
                    return Poll::Pending;
                }
                drop(place);
                go_on(runtime, work)
            }
        };
        let polled = Pin::new(&mut answer).poll(context);
        if polled.is_pending() {
            *self.place() = Place::There(answer);
        }
        polled.map(Result::ok)
    }

    /// Takes the work from its caller, who then waits for the answer alone.
    fn take_over(&self) -> Option<impl Future<Output = ()> + use<T>> {
        let mut place = self.place();
        match std::mem::replace(&mut *place, Place::Out { is_due: true }) {
            Place::Here(work, caller) => {
                let (task, answer) = as_task(work);
                *place = Place::There(answer);
                drop(place);
                caller.wake();
                return Some(task);
            }
            Place::Out { .. } => {}
            there @ Place::There(_) => *place = there,
        }
        None
    }
}

fn runs_here(runtime: &Handle) -> bool {
    Handle::try_current().is_ok_and(|here| here.id() == runtime.id())
}

/// Who has gone meanwhile is not told.
fn as_task<T>(work: Work<T>) -> (impl Future<Output = ()>, oneshot::Receiver<T>) {
    let (tell, answer) = oneshot::channel();
    (async { drop(tell.send(work.await)) }, answer)
}

fn go_on<T: Send + 'static>(runtime: &Handle, work: Work<T>) -> oneshot::Receiver<T> {
    let (task, answer) = as_task(work);
    drop(runtime.spawn(task));
    answer
}

impl<T: Send + 'static> Attended for Begun<T> {
    fn is_due(self: Arc<Self>, _: Ticket) -> Option<Work<()>> {
        drop(self.take_over().map(tokio::spawn));
        None
    }

    /// The work ends with its runtime, as a task does.
    fn is_left(self: Arc<Self>) {
        drop(self.take_over());
    }
}

impl<T: Send + 'static> Drop for Errand<T> {
    fn drop(&mut self) {
        self.forget();
        let begun = self
            .begun
            .take()
            .map(|begun| std::mem::replace(&mut *begun.place(), Place::Out { is_due: false }));
        let work = match begun {
            Some(Place::Here(work, _)) => Some(work),
            Some(_) => None,
            None => self.take_new(),
        };
        if let Some(work) = work {
            // A runtime that has ended drops it.
            drop(self.runtime.spawn(work));
            let_others_take_it();
        }
    }
}

impl<T: Send + 'static> fmt::Debug for Errand<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Errand").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clock;

    fn errand<T: Send + 'static>(work: impl Future<Output = T> + Send + 'static) -> Errand<T> {
        Errand::new(Handle::current(), Arc::default(), Box::pin(work))
    }

    async fn begin<T: Send + 'static>(errand: &mut Errand<T>) {
        let polled =
            std::future::poll_fn(|context| Poll::Ready(Pin::new(&mut *errand).poll(context)));
        assert!(polled.await.is_pending());
    }

    #[tokio::test]
    async fn what_is_dropped_on_its_way_goes_on() {
        let ((go, gone), (tell, told)) = (oneshot::channel(), oneshot::channel());
        let mut errand = errand(async {
            gone.await.unwrap();
            tell.send(7).unwrap();
        });
        begin(&mut errand).await;
        drop(errand);
        go.send(()).unwrap();
        assert_eq!(told.await, Ok(7));
    }

    #[tokio::test(start_paused = true)]
    async fn what_nobody_looks_at_goes_on_and_its_answer_is_there() {
        let (tell, told) = oneshot::channel();
        let mut errand = errand(async {
            clock::sleep(PATIENCE * 3).await;
            tell.send(()).unwrap();
            7
        });
        begin(&mut errand).await;
        told.await.unwrap();
        assert_eq!(errand.await, Some(7));
    }

    #[tokio::test(start_paused = true)]
    async fn what_panics_has_no_answer() {
        assert_eq!(errand::<()>(async { panic!("on purpose") }).await, None);
        let late = errand::<()>(async {
            clock::sleep(PATIENCE * 3).await;
            panic!("on purpose");
        });
        assert_eq!(late.await, None);
    }
}
