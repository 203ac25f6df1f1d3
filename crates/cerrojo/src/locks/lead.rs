//! Leader election: a candidate holds an exclusive lock for each of its terms.

use std::ops::ControlFlow;

use super::{acquiring::Core, arguments::Arguments, guard::run_until_lost};
use crate::{
    Error, ErrorKind, LockGuard, LockName, Result, clock,
    keeper::Hold,
    runtime::backoff::{Backoff, Pauses},
};

/// Between campaigns on a store that fails.
const OUTAGE_PAUSES: Pauses = Pauses::millis(100, 5_000);

/// What the work of a [leader](crate::Locker::lead) returns: `()` to stand again, or a [`ControlFlow`] to choose.
pub trait AfterTerm {
    /// What [`Locker::lead`](crate::Locker::lead) returns in the end.
    type Output;

    /// `Continue` stands again, and `Break` ends with its value.
    fn into_control_flow(self) -> ControlFlow<Self::Output>;
}

impl AfterTerm for () {
    type Output = ();

    fn into_control_flow(self) -> ControlFlow<()> {
        ControlFlow::Continue(())
    }
}

impl<T> AfterTerm for ControlFlow<T> {
    type Output = T;

    fn into_control_flow(self) -> Self {
        self
    }
}

/// See [`Locker::lead`](crate::Locker::lead).
pub(super) async fn lead<G: LockGuard, A: AfterTerm>(
    core: &Core,
    guard: fn(Hold) -> G,
    name: LockName,
    arguments: Arguments,
    mut work: impl AsyncFnMut(&G) -> A,
) -> Result<A::Output> {
    loop {
        let term = guard(campaign(core, &name, &arguments).await?);
        let mut after = ControlFlow::Continue(());
        // A resignation counts also if the lease is lost in the same moment.
        let until_end = async { after = work(&term).await.into_control_flow() };
        drop(run_until_lost(&term.lost_signal(), until_end).await);
        // The keeper retries a release that has failed.
        drop(term.without_token().release().await);
        if let ControlFlow::Break(output) = after {
            return Ok(output);
        }
        stand_back(core, &arguments).await;
    }
}

/// Waits for the next term, through outages of any length. A candidate that an operator removes joins the queue again.
pub(super) async fn campaign(core: &Core, name: &LockName, arguments: &Arguments) -> Result<Hold> {
    if arguments.share.as_ref().is_ok_and(|share| !share.is_exclusive()) {
        let message = format!("a leader holds `{name}` alone: leave out `shared` and `permits`");
        return Err(Error::new(ErrorKind::Invalid, message));
    }
    let mut backoff = Backoff::default();
    loop {
        match Box::pin(core.acquire(Ok(name.clone()), arguments.clone())).await {
            Err(error)
                if error.kind().may_pass()
                    && !core.closed.is_set()
                    && !arguments.wait.is_over() =>
            {
                tell!(warn, lock = name.as_str(), %error, "cannot stand for election; trying again");
                arguments.wait.bound(clock::sleep(backoff.next(OUTAGE_PAUSES))).await;
            }
            Err(error) if error.is_waiter_removed() && !arguments.wait.is_over() => {}
            term => return term,
        }
    }
}

/// Pauses after a term, to give the other candidates time to win. The deadline and the locker's close end the pause.
pub(super) async fn stand_back(core: &Core, arguments: &Arguments) {
    let pause = arguments.ttl.as_ref().map(|ttl| core.shared.backend.stand_back(*ttl));
    if let Ok(pause) = pause
        && !pause.is_zero()
    {
        arguments.wait.bound(clock::within(pause, core.closed.wait())).await;
    }
}
