//! Leader election: a candidate holds an exclusive lock for each of its terms.

use std::ops::ControlFlow;

use super::{arguments::Arguments, grants::Grants, guard::run_until_lost};
use crate::{
    Error, ErrorKind, LockGuard, LockName, Result, clock,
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
    locker: &dyn Grants<G>,
    name: LockName,
    arguments: Arguments,
    mut work: impl AsyncFnMut(&G) -> A,
) -> Result<A::Output> {
    loop {
        let term = campaign(locker, &name, &arguments).await?;
        let mut after = ControlFlow::Continue(());
        // A resignation counts also if the lease is lost in the same moment.
        let until_end = async { after = work(&term).await.into_control_flow() };
        drop(run_until_lost(&term.lost_signal(), until_end).await);
        // The keeper retries a release that has failed.
        drop(term.without_token().release().await);
        if let ControlFlow::Break(output) = after {
            return Ok(output);
        }
        locker.stand_back(&arguments).await;
    }
}

/// Waits for the next term, through outages of any length. A candidate that an operator removes joins the queue again.
pub(super) async fn campaign<G>(
    locker: &dyn Grants<G>,
    name: &LockName,
    arguments: &Arguments,
) -> Result<G> {
    if arguments.share.as_ref().is_ok_and(|share| !share.is_exclusive()) {
        let message = format!("a leader holds `{name}` alone: leave out `shared` and `permits`");
        return Err(Error::new(ErrorKind::Invalid, message));
    }
    let mut backoff = Backoff::default();
    loop {
        match locker.grant(Ok(name.clone()), arguments.clone()).await {
            Err(error)
                if error.kind().may_pass() && !locker.is_closed() && !arguments.wait.is_over() =>
            {
                tell!(warn, lock = name.as_str(), %error, "cannot stand for election; trying again");
                arguments.wait.bound(clock::sleep(backoff.next(OUTAGE_PAUSES))).await;
            }
            Err(error) if error.is_waiter_removed() && !arguments.wait.is_over() => {}
            term => return term,
        }
    }
}
