//! Notices a caller that would wait for a hold of its own.
//!
//! A guard may move to another task, and one task may run several jobs. So a hold is certainly the caller's own only while the
//! caller is the work that the guard runs. The task that has acquired the hold is a guess. It counts where no program relies on
//! waiting: for a share of another kind, or if [`Options::guards_stay_in_task`](crate::Options::guards_stay_in_task) says so.

use std::{
    cell::RefCell,
    hash::{BuildHasher, Hash},
    task::Poll,
};

use crate::{
    Error, ErrorKind, LockName, LostSignal, Share,
    keeper::Shared,
    spi::{Admission, Load},
};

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
    OtherKinds,
    All,
}

/// What the caller's own holds mean for its request.
#[derive(Debug)]
pub(super) enum Outlook {
    /// Nothing.
    MayWait,
    /// It fits beside its own holds. Whoever keeps it out may be waiting for those, so it must not wait.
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

    pub(super) fn outlook<B>(
        &self,
        locker: &Shared<B>,
        (name, share): (&LockName, Share),
        of_task: OfTask,
    ) -> Outlook {
        let is_plain = share.is_exclusive() && of_task != OfTask::All;
        if is_plain && self.running.is_empty() && locker.own_holds.is_unused() {
            return Outlook::MayWait;
        }
        let is_own = |hold: &LostSignal| self.owns(hold, share, of_task);
        let mut own = locker.own_holds.of(name, is_own);
        own.extend(locker.queue.holder(name).filter(is_own));
        let Some(first) = own.first() else { return Outlook::MayWait };
        let error = || self.error(first, share);
        match own.iter().map(LostSignal::share).collect::<Load>().admits(share) {
            Admission::Wait => Outlook::WaitsForItself(error()),
            Admission::Enter => Outlook::OnlyAtOnce(error()),
            Admission::OtherTotal(_) => Outlook::MayWait,
        }
    }

    fn owns(&self, hold: &LostSignal, asked: Share, of_task: OfTask) -> bool {
        let counts = || match of_task {
            OfTask::None => false,
            OfTask::OtherKinds => !hold.share().is_same_kind(asked),
            OfTask::All => true,
        };
        let is_own = self.running.contains(&hold.address()) || hold.task() == self.task && counts();
        is_own && hold.valid_until().is_some()
    }

    fn error(&self, own: &LostSignal, asked: Share) -> Error {
        let advice = match (own.share(), asked) {
            (Share::Shared, Share::Exclusive) => "a reader cannot upgrade: release it first",
            (Share::Exclusive, Share::Shared) => "call `downgrade` on its guard instead",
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
        Error::new(ErrorKind::Contended, message)
    }
}
