//! The status of a lease: the keeper publishes it, guards and signals read it.

use std::{
    fmt::Debug,
    panic::RefUnwindSafe,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering},
    },
    time::Duration,
};

use tokio::sync::Notify;

use crate::{
    LockName, OwnerId, Share, Ttl,
    clock::{self, Instant},
};

/// The state of a lease, as seen now.
#[non_exhaustive]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LeaseState {
    /// Ours, and the last renewal worked.
    Held,
    /// Ours until the validity ends, but the last renewal failed.
    AtRisk,
    /// Not to be trusted any more. Final.
    Lost,
    /// Released by us. Final.
    Released,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Status {
    pub(crate) state: LeaseState,
    pub(crate) valid_until: Instant,
    pub(crate) renewals: u64,
    pub(crate) ttl: Ttl,
    pub(super) share: Share,
    /// If a suspend delays the end of the lease: the machine's total suspended time when `valid_until` was set.
    suspended: Option<Duration>,
}

impl Status {
    fn add_suspended_time(&mut self) {
        if let Some(then) = self.suspended {
            let since = clock::suspended_since(then);
            self.valid_until = self.valid_until + since;
            self.suspended = Some(then + since);
        }
    }

    fn trusted_until(&self) -> Option<Instant> {
        matches!(self.state, LeaseState::Held | LeaseState::AtRisk).then_some(self.valid_until)
    }

    /// The state by the clock: past the validity nothing is held, whether or not the keeper has run.
    fn state_at(&self, now: Instant) -> LeaseState {
        match self.state {
            LeaseState::Held | LeaseState::AtRisk if now >= self.valid_until => LeaseState::Lost,
            state => state,
        }
    }
}

/// Sees each status that is published, before any reader does.
pub(crate) trait Witness: Debug + Send + Sync + RefUnwindSafe {
    /// `valid_until` is `None` once the lease is lost or released.
    fn sees(&self, name: &LockName, owner: OwnerId, now: Instant, valid_until: Option<Instant>);
}

/// The published status of one lease.
///
/// Status and clock are read together under the mutex, and nothing is published once the validity is over. So no reader sees lost
/// and then held.
#[derive(Debug)]
pub(crate) struct Published {
    pub(crate) name: LockName,
    pub(crate) owner: OwnerId,
    status: Mutex<Status>,
    changed: Notify,
    /// Whether the lease outlives its guard: it is being detached, or it was resumed and the caller has no guard yet.
    is_detached: AtomicBool,
    /// Whether another process may know the owner id, and so may rely on the lease for longer than this one.
    is_given_out: AtomicBool,
    /// The task that has acquired the lease, for as long as its guard lives; otherwise 0.
    task: AtomicU64,
    /// How many calls of `run` are under way for it.
    runs: AtomicU32,
    witness: Option<Arc<dyn Witness>>,
}

impl Published {
    pub(crate) fn new(name: LockName, owner: OwnerId, ttl: Ttl, valid_until: Instant) -> Self {
        let (state, share) = (LeaseState::Held, Share::Exclusive);
        let status = Status { state, valid_until, renewals: 0, ttl, share, suspended: None };
        let (status, changed) = (Mutex::new(status), Notify::new());
        let (is_detached, is_given_out, task, runs) = Default::default();
        Self { name, owner, status, changed, is_detached, is_given_out, task, runs, witness: None }
    }

    /// Sets the lease's share. The default is exclusive.
    pub(crate) fn with_share(mut self, share: Share) -> Self {
        self.status.get_mut().unwrap_or_else(PoisonError::into_inner).share = share;
        self
    }

    /// Shows the first status and all later ones to `witness`.
    pub(crate) fn witnessed(mut self, witness: Option<&Arc<dyn Witness>>) -> Self {
        if let Some(witness) = witness {
            self.witness = Some(Arc::clone(witness));
            self.change(|_| {});
        }
        self
    }

    /// Marks a lease whose TTL [pauses](crate::spi::Lease::suspended) while the machine is suspended.
    pub(crate) fn sleeping_along(self, sleeps: bool) -> Self {
        self.lock().0.suspended = sleeps.then(clock::suspended);
        self
    }

    /// Ready when the validity is over. Only a renewal delays that.
    pub(crate) async fn validity_ends(&self) {
        while let Some(until) = self.coming_end() {
            clock::sleep_until(until).await;
        }
    }

    /// The end of the validity, if it has not passed.
    fn coming_end(&self) -> Option<Instant> {
        let (status, now) = self.lock();
        Some(status.valid_until).filter(|until| now < *until)
    }

    /// The status, with its state by the clock.
    pub(crate) fn read(&self) -> Status {
        let (status, now) = self.lock();
        Status { state: status.state_at(now), ..*status }
    }

    /// Changes the status, for `record.rs`. False: the lease is lost, and stays so.
    pub(super) fn change(&self, change: impl FnOnce(&mut Status)) -> bool {
        self.change_at(change).0
    }

    /// Changes the status unless the lease is lost or released. Returns false if it is lost, and the time of that check.
    pub(super) fn change_at(&self, change: impl FnOnce(&mut Status)) -> (bool, Instant) {
        let (mut status, now) = self.lock();
        let lost = status.state_at(now) == LeaseState::Lost;
        if lost {
            status.state = LeaseState::Lost;
        } else if status.state != LeaseState::Released {
            change(&mut status);
        }
        if let Some(witness) = &self.witness {
            witness.sees(&self.name, self.owner, now, status.trusted_until());
        }
        drop(status);
        self.changed.notify_waiters();
        (!lost, now)
    }

    pub(crate) fn is_given_out(&self) -> bool {
        self.is_given_out.load(Ordering::Acquire)
    }

    pub(crate) fn mark_given_out(&self) {
        self.is_given_out.store(true, Ordering::Release);
    }

    pub(crate) fn is_detached(&self) -> bool {
        self.is_detached.load(Ordering::Acquire)
    }

    pub(crate) fn mark_detached(&self) {
        self.is_detached.store(true, Ordering::Release);
    }

    /// The status, and the time to judge it by: read first, so that a suspend in between does not count as time that has passed.
    fn lock(&self) -> (MutexGuard<'_, Status>, Instant) {
        let mut status = self.status.lock().unwrap_or_else(PoisonError::into_inner);
        let now = Instant::now();
        status.add_suspended_time();
        (status, now)
    }
}

/// Tells whether a lease can still be trusted; cloneable, for spawned tasks.
///
/// It reads the clock itself each time: it is never late, also when the keeper could not run.
#[derive(Clone, Debug)]
pub struct LostSignal(Arc<Published>);

impl LostSignal {
    pub(crate) fn new(published: Arc<Published>) -> Self {
        Self(published)
    }

    pub(crate) fn name(&self) -> &LockName {
        &self.0.name
    }

    #[cfg(feature = "blocking")]
    pub(crate) fn is_given_out(&self) -> bool {
        self.0.is_given_out()
    }

    /// The owner id for the user, who may pass it on.
    pub(crate) fn give_out_owner(&self) -> OwnerId {
        self.0.mark_given_out();
        self.0.owner
    }

    /// Records that the caller gets the guard. A resumed lease whose guard never got there is not released.
    pub(crate) fn accept(&self) {
        self.0.is_detached.store(false, Ordering::Release);
    }

    pub(crate) fn mark_detached(&self) {
        self.0.mark_detached();
    }

    /// Tells this lease from all others that exist.
    pub(crate) fn address(&self) -> usize {
        Arc::as_ptr(&self.0).addr()
    }

    pub(crate) fn task(&self) -> u64 {
        self.0.task.load(Ordering::Relaxed)
    }

    pub(crate) fn set_task(&self, task: u64) {
        self.0.task.store(task, Ordering::Relaxed);
    }

    /// Counts a call of `run` that begins, or ends.
    pub(crate) fn count_run(&self, begins: bool) {
        let change = if begins { AtomicU32::fetch_add } else { AtomicU32::fetch_sub };
        change(&self.0.runs, 1, Ordering::Relaxed);
    }

    /// Whether the hold has work of its own.
    pub(crate) fn runs_work(&self) -> bool {
        self.0.runs.load(Ordering::Relaxed) > 0
    }

    /// The owner id for the library's own calls.
    pub(crate) fn owner(&self) -> OwnerId {
        self.0.owner
    }

    pub(crate) fn share(&self) -> Share {
        self.0.read().share
    }

    pub(crate) fn mark_shared(&self) {
        self.0.lock().0.share = Share::Shared;
    }

    /// The state by the clock, now.
    #[must_use]
    pub fn state(&self) -> LeaseState {
        self.0.read().state
    }

    /// Until when the lease may be acted on unless renewed again; `None` once lost or released.
    #[must_use]
    pub fn valid_until(&self) -> Option<Instant> {
        self.0.read().trusted_until()
    }

    pub(crate) fn ttl(&self) -> Ttl {
        self.0.read().ttl
    }

    /// Whether the validity pauses while the machine is suspended. It does on the embedded store, whose clients are all suspended
    /// together.
    #[must_use]
    pub fn sleeps_along(&self) -> bool {
        self.0.read().suspended.is_some()
    }

    /// How often the lease has been renewed.
    #[must_use]
    pub fn renewals(&self) -> u64 {
        self.0.read().renewals
    }

    /// Waits until [`valid_until`](Self::valid_until) differs from `known`, and returns it. A renewal, the loss and the release
    /// change it.
    ///
    /// Never ready again after `None`, which is final.
    ///
    /// # Cancel safety
    ///
    /// May be dropped and called again at any time.
    pub async fn valid_until_changes(&self, known: Option<Instant>) -> Option<Instant> {
        loop {
            // Listens before it reads, so that no change is missed in between.
            let changed = self.0.changed.notified();
            let valid_until = self.valid_until();
            match known {
                _ if valid_until != known => return valid_until,
                Some(end) => drop(clock::until(end, changed).await),
                None => std::future::pending().await,
            }
        }
    }

    /// Ready once the lease can no longer be trusted: the store said so, or its validity is over.
    ///
    /// Never ready after a release of our own. It needs Tokio's time driver. After a suspend of the machine a task
    /// that sleeps here is woken within [`clock::RE_READ`]; any poll before that reads the clock.
    ///
    /// # Cancel safety
    ///
    /// May be dropped and called again at any time.
    pub async fn lost(&self) {
        loop {
            // Listens before it reads, so that no change is missed in between.
            let changed = self.0.changed.notified();
            let status = self.0.read();
            match status.state {
                LeaseState::Lost => return,
                LeaseState::Released => std::future::pending().await,
                LeaseState::Held | LeaseState::AtRisk => {}
            }
            // By its own clock too: the keeper may be gone, or unable to run.
            let _ = clock::until(status.valid_until, changed).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn published(validity: Duration) -> Published {
        let name = "job".parse().unwrap();
        Published::new(name, OwnerId::random(), Ttl::default(), Instant::now() + validity)
    }

    const SECOND: Duration = Duration::from_secs(1);

    #[tokio::test(start_paused = true)]
    async fn past_the_validity_nothing_is_held_and_nothing_can_be_published() {
        let lease = published(SECOND);
        assert_eq!(lease.read().state, LeaseState::Held);
        clock::sleep(SECOND).await;
        assert_eq!(lease.read().state, LeaseState::Lost);
        assert!(!lease.change(|status| status.valid_until = Instant::now() + SECOND));
        assert_eq!(lease.read().state, LeaseState::Lost);
    }

    #[tokio::test(start_paused = true)]
    async fn what_is_released_is_never_lost() {
        let lease = Arc::new(published(SECOND));
        assert!(lease.change(|status| status.state = LeaseState::Released));
        assert!(clock::within(SECOND * 5, LostSignal::new(lease).lost()).await.is_err());
    }

    #[tokio::test(start_paused = true)]
    async fn each_change_of_the_validity_is_told_and_the_loss_is_the_last() {
        let lease = Arc::new(published(SECOND));
        let signal = LostSignal::new(Arc::clone(&lease));
        let first = signal.valid_until();
        assert!(clock::within(SECOND / 2, signal.valid_until_changes(first)).await.is_err());
        let second = Instant::now() + SECOND;
        assert!(lease.change(|status| status.valid_until = second));
        assert_eq!(signal.valid_until_changes(first).await, Some(second));
        assert_eq!(signal.valid_until_changes(Some(second)).await, None);
        assert!(Instant::now() >= second);
        assert!(clock::within(SECOND * 5, signal.valid_until_changes(None)).await.is_err());
    }

    #[tokio::test(start_paused = true)]
    async fn a_waiting_signal_follows_renewals_and_wakes_at_the_loss() {
        let lease = Arc::new(published(SECOND));
        let signal = LostSignal::new(Arc::clone(&lease));
        let waiting = tokio::spawn(async move { signal.lost().await });
        clock::sleep(SECOND / 2).await;
        assert!(lease.change(|status| status.valid_until = Instant::now() + SECOND * 9));
        clock::sleep(SECOND * 5).await;
        assert!(!waiting.is_finished());
        assert!(lease.change(|status| status.state = LeaseState::Lost));
        let told_at = Instant::now();
        waiting.await.unwrap();
        assert_eq!(Instant::now(), told_at);
    }
}
