//! Notices a caller that would wait for a hold of its own.
//!
//! A guard may move to another task, and one task may run several jobs. So a hold is certainly the caller's own only while the
//! caller is the work that the guard runs. The task that has acquired the hold is a guess. It counts only between a reader
//! and a writer, unless [`Options::guards_stay_in_task`](crate::Options::guards_stay_in_task) says that it is always right.

use std::{
    cell::RefCell,
    hash::{BuildHasher, Hash},
    task::Poll,
    time::Duration,
};

use crate::{
    Error, ErrorKind, LockName, LostSignal, Share, clock,
    keeper::Shared,
    spi::{Admission, Load},
};

/// How long a request waits beside a hold that may be its caller's own, before that is logged.
const WARN_AFTER: Duration = Duration::from_secs(5);

thread_local! {
    /// The addresses of the holds whose work this thread is running now. Empty between two polls.
    static RUNNING: RefCell<Vec<usize>> = const { RefCell::new(Vec::new()) };
}

/// Runs `work` as the work of these holds.
pub(super) fn as_work_of<T>(holds: &[LostSignal], work: impl FnOnce() -> T) -> T {
    struct Leave(usize);

    impl Drop for Leave {
        fn drop(&mut self) {
            let _ = RUNNING.try_with(|running| running.borrow_mut().truncate(self.0));
        }
    }

    let _leave = RUNNING.try_with(|running| {
        let mut running = running.borrow_mut();
        let leave = Leave(running.len());
        running.extend(holds.iter().map(LostSignal::address));
        leave
    });
    work()
}

/// Who asks for a lock.
#[derive(Clone, Debug)]
pub(super) struct Caller {
    /// Never 0.
    pub(super) task: u64,
    /// The holds whose work it is.
    running: Vec<usize>,
}

/// The holds that count as the caller's own because its task has acquired them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum OfTask {
    None,
    /// A reader for a request to write, and a writer for one to read, unless the hold runs other work.
    ReadAndWrite,
    All,
}

/// What the caller's own holds mean for its request.
#[derive(Debug)]
pub(super) enum Outlook {
    /// No hold of the caller is in the way.
    MayWait,
    /// The request may wait, but its task has acquired this hold, and may still have the guard.
    Suspect(LostSignal),
    /// The request fits beside its caller's holds. Whoever keeps it out may be waiting for those, so it must not wait.
    OnlyAtOnce(Error),
    WaitsForItself(Error),
}

impl Caller {
    /// The waker tells the futures of a `FuturesUnordered` apart.
    pub(super) async fn this_task() -> Self {
        let waker =
            std::future::poll_fn(|context| Poll::Ready(context.waker().data().addr())).await;
        match tokio::task::try_id() {
            Some(task) => Self::named((task, waker)),
            None => Self::named((std::thread::current().id(), waker)),
        }
    }

    #[cfg(feature = "blocking")]
    pub(super) fn this_thread() -> Self {
        Self::named(std::thread::current().id())
    }

    fn named(name: impl Hash) -> Self {
        let task = rapidhash::quality::SeedableState::fixed().hash_one(name).max(1);
        let running = RUNNING.try_with(|running| running.borrow().clone()).unwrap_or_default();
        Self { task, running }
    }

    pub(super) fn outlook(
        &self,
        locker: &Shared,
        (name, share): (&LockName, Share),
        of_task: OfTask,
    ) -> Outlook {
        let is_plain = share.is_exclusive() && of_task != OfTask::All;
        if is_plain && self.running.is_empty() && locker.own_holds.is_unused() {
            return Outlook::MayWait;
        }
        let own = locker.holds(name, |hold| self.owns(hold, share, of_task));
        let Some(first) = own.first() else {
            // Loops that hand exclusive guards or permits to new tasks are common.
            let is_usual =
                |hold: &LostSignal| share != Share::Shared && hold.share().is_same_kind(share);
            let is_suspect = |hold: &LostSignal| {
                of_task != OfTask::None && self.has_idle(hold) && !is_usual(hold)
            };
            return locker.holds(name, is_suspect).pop().map_or(Outlook::MayWait, Outlook::Suspect);
        };
        let error = || self.error(first, share);
        match own.iter().map(LostSignal::share).collect::<Load>().admits(share) {
            Admission::Wait => Outlook::WaitsForItself(error()),
            Admission::Enter => Outlook::OnlyAtOnce(error()),
            Admission::OtherTotal(_) => Outlook::MayWait,
        }
    }

    fn owns(&self, hold: &LostSignal, asked: Share, of_task: OfTask) -> bool {
        let is_guessed = || match of_task {
            OfTask::None => false,
            OfTask::ReadAndWrite => self.has_idle(hold) && is_read_and_write(hold.share(), asked),
            OfTask::All => hold.task() == self.task,
        };
        (self.running.contains(&hold.address()) || is_guessed()) && hold.valid_until().is_some()
    }

    /// A hold that runs other work belongs to another job of the task, and ends without the caller.
    fn has_idle(&self, hold: &LostSignal) -> bool {
        hold.task() == self.task && !hold.runs_work()
    }

    fn error(&self, own: &LostSignal, asked: Share) -> Error {
        let advice = match (own.share(), asked) {
            (Share::Shared, Share::Exclusive) => "a reader cannot upgrade: release it first",
            (Share::Shared, Share::Shared) => {
                "a writer waits for that hold, and a second read would come after the writer: use the first one"
            }
            (Share::Exclusive, Share::Shared) => {
                "a writer may read too: use its guard. To let other readers in, call `Locker::downgrade` with the guard's owner"
            }
            (Share::Permits(_), Share::Permits(_)) => "ask for all permits in one request",
            _ => "locks are not re-entrant: use its guard, or release it first",
        };
        let escape = match self.running.contains(&own.address()) {
            true => "",
            false => ". If another task or future has that guard, ask with `behind_own_holds`",
        };
        let (name, held) = (own.name(), own.share());
        let message = format!(
            "this task holds `{name}` already ({held}), and would wait for itself; {advice}{escape}"
        );
        Error::new(ErrorKind::Contended, message).about(name)
    }
}

fn is_read_and_write(held: Share, asked: Share) -> bool {
    matches!((held, asked), (Share::Shared, Share::Exclusive) | (Share::Exclusive, Share::Shared))
}

/// Awaits a request, and warns if it takes long while the [suspect](Outlook::Suspect) hold stays.
pub(super) async fn with_warning<T>(
    suspect: LostSignal,
    mut request: impl Future<Output = T> + Unpin,
) -> T {
    if let Ok(answer) = clock::within(WARN_AFTER, &mut request).await {
        return answer;
    }
    if suspect.task() != 0 && !suspect.runs_work() && suspect.valid_until().is_some() {
        let (lock, held) = (suspect.name(), suspect.share());
        tell!(
            warn, lock = lock.as_str(), %held,
            "this task waits for a lock that it has acquired before, and waits for ever if it still has that guard. \
             If another task has it, ask with `behind_own_holds`"
        );
    }
    request.await
}
