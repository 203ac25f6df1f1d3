//! Several locks that are held together.

use std::time::Duration;

use futures_util::future::{join_all, select_all};

use super::guard::run_until_any_is_lost;
#[cfg(doc)]
use crate::Guard;
use crate::{
    ErrorKind, Instant, IntoLockName, LeaseState, LockGuard, LostSignal, Result, keeper::Hold,
};

/// The locks of [`Locker::acquire_all`](crate::Locker::acquire_all). Dropping this releases them all in the background.
///
/// Each lock has its own guard `G`, with its own token. The set is lost as soon as one of them is.
#[must_use = "dropping the guards releases the locks"]
#[derive(Debug)]
pub struct Guards<G> {
    /// By name, and never empty.
    guards: Vec<G>,
    signal: JointSignal,
}

impl<G: LockGuard> Guards<G> {
    pub(super) fn new(guards: Vec<G>) -> Self {
        Self { signal: JointSignal(guards.iter().map(G::lost_signal).collect()), guards }
    }

    /// The guard of `name`, for its token; `None` if the name was not asked for.
    pub fn get(&self, name: impl IntoLockName) -> Option<&G> {
        self.guards.get(self.signal.position(name)?)
    }

    /// The guards, ordered by name.
    pub fn iter(&self) -> std::slice::Iter<'_, G> {
        self.guards.iter()
    }

    /// See [`JointSignal::state`].
    #[must_use]
    pub fn state(&self) -> LeaseState {
        self.signal.state()
    }

    /// See [`JointSignal::valid_until`].
    #[must_use]
    pub fn valid_until(&self) -> Option<Instant> {
        self.signal.valid_until()
    }

    /// How long all leases may be acted on unless renewed again; zero once one is lost.
    #[must_use]
    pub fn remaining(&self) -> Duration {
        self.valid_until().map(Instant::remaining).unwrap_or_default()
    }

    /// See [`JointSignal::lost`], also for cancel safety.
    pub async fn lost(&self) {
        self.signal.lost().await;
    }

    /// An owned, cloneable signal for spawned tasks.
    #[must_use]
    pub fn signal(&self) -> JointSignal {
        self.signal.clone()
    }

    /// Runs `work`, and drops it as soon as any lease is lost. See [`Guard::run`], also for errors and cancel safety.
    pub async fn run<F: Future>(&self, work: F) -> Result<F::Output> {
        run_until_any_is_lost(self.signal.each(), self.signal.lost(), work).await
    }

    /// Releases all locks, also if one release fails, and waits for the answers.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Lost`] if any lock was not held any more. Otherwise the first error of [`Guard::release`].
    ///
    /// # Cancel safety
    ///
    /// As [`Guard::release`].
    pub async fn release(self) -> Result<()> {
        release_all(self.guards.into_iter().map(|guard| guard.without_token().hold).collect()).await
    }
}

/// A set of one, for code that takes either.
impl<G: LockGuard> From<G> for Guards<G> {
    fn from(guard: G) -> Self {
        Self::new(vec![guard])
    }
}

/// The guards, ordered by name.
impl<G> IntoIterator for Guards<G> {
    type Item = G;
    type IntoIter = std::vec::IntoIter<G>;

    fn into_iter(self) -> Self::IntoIter {
        self.guards.into_iter()
    }
}

impl<'a, G> IntoIterator for &'a Guards<G> {
    type Item = &'a G;
    type IntoIter = std::slice::Iter<'a, G>;

    fn into_iter(self) -> Self::IntoIter {
        self.guards.iter()
    }
}

/// The last name goes first, so that the next holder of the first name finds the others free.
pub(super) async fn release_all(holds: Vec<Hold>) -> Result<()> {
    worst(join_all(holds.into_iter().rev().map(Hold::end)).await)
}

/// A loss, or else the first error.
pub(super) fn worst(releases: impl IntoIterator<Item = Result<()>>) -> Result<()> {
    let errors = releases.into_iter().filter_map(Result::err);
    errors.min_by_key(|error| error.kind() != ErrorKind::Lost).map_or(Ok(()), Err)
}

/// Tells whether all leases of some [`Guards`] can still be trusted. Like a [`LostSignal`], it reads the clock itself.
#[derive(Clone, Debug)]
pub struct JointSignal(std::sync::Arc<[LostSignal]>);

impl JointSignal {
    pub(super) fn each(&self) -> &[LostSignal] {
        &self.0
    }

    pub(super) fn position(&self, name: impl IntoLockName) -> Option<usize> {
        let name = name.into_lock_name().ok()?;
        self.0.binary_search_by(|signal| signal.name().cmp(&name)).ok()
    }

    /// The worst state of the leases: lost, released, at risk, or held.
    #[must_use]
    pub fn state(&self) -> LeaseState {
        let rank = |state: &LeaseState| match state {
            LeaseState::Held => 0,
            LeaseState::AtRisk => 1,
            LeaseState::Released => 2,
            LeaseState::Lost => 3,
        };
        self.0.iter().map(LostSignal::state).max_by_key(rank).unwrap_or(LeaseState::Released)
    }

    /// The earliest end of their validity; `None` once any lease is lost or released.
    #[must_use]
    pub fn valid_until(&self) -> Option<Instant> {
        self.0.iter().map(LostSignal::valid_until).min().flatten()
    }

    /// See [`LostSignal::valid_until_changes`], also for cancel safety.
    pub async fn valid_until_changes(&self, known: Option<Instant>) -> Option<Instant> {
        loop {
            let ends: Vec<_> = self.0.iter().map(LostSignal::valid_until).collect();
            let earliest = ends.iter().copied().min().flatten();
            if earliest != known {
                return earliest;
            }
            let changes = self.0.iter().zip(ends);
            select_all(changes.map(|(each, end)| Box::pin(each.valid_until_changes(end)))).await;
        }
    }

    /// Ready once any lease can no longer be trusted.
    ///
    /// # Cancel safety
    ///
    /// May be dropped and called again at any time.
    pub async fn lost(&self) {
        select_all(self.0.iter().map(|signal| Box::pin(signal.lost()))).await;
    }
}
