//! Leader election. A candidate holds an exclusive lock for each of its terms, and others follow who holds it.

use std::{ops::ControlFlow, sync::Arc, time::Duration};

use super::{
    acquiring::{Arguments, Core},
    guard::run_until_lost,
};
use crate::{
    Error, ErrorKind, HolderInfo, LockGuard, LockName, Result,
    clock::{self, Instant},
    keeper::Hold,
    runtime::backoff::{Backoff, Pauses},
};

/// The pauses between campaigns on a store that fails. Only the deadline or the locker's close ends these retries.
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

const INTERVAL: Duration = Duration::from_millis(100);
const INTERVAL_MIN: Duration = Duration::from_millis(1);
const INTERVAL_MAX: Duration = Duration::from_secs(24 * 60 * 60);

/// The leaders of one name, one after the other: [`Locker::leaders`](crate::Locker::leaders).
///
/// It asks the store every 100 ms, and only during a call of [`next`](Self::next). So it can miss a shorter term. A leader may
/// have lost its lease by the time you read of it: use it to find the leader, and a fence to stop an old one.
#[must_use = "the store is asked only by `next`"]
#[derive(Debug)]
pub struct Leaders {
    core: Arc<Core>,
    name: Result<LockName>,
    interval: Duration,
    asked_at: Option<Instant>,
    /// The owner and token of the last leader that was returned.
    told: Option<Option<(String, Option<u64>)>>,
}

impl Leaders {
    pub(super) fn new(core: Arc<Core>, name: Result<LockName>) -> Self {
        Self { core, name, interval: INTERVAL, asked_at: None, told: None }
    }

    /// The time between two questions to the store, from 1 ms to 24 h. Default: 100 ms.
    pub fn every(mut self, interval: Duration) -> Self {
        self.interval = interval.clamp(INTERVAL_MIN, INTERVAL_MAX);
        self
    }

    /// The first call returns who leads now, and each later call waits for a change. `None`: nobody leads.
    ///
    /// The candidate's name is the [label](crate::Identity::label) of the holder. A new term of the same candidate is a change.
    ///
    /// # Errors
    ///
    /// As [`Locker::holders`](crate::Locker::holders). The next call asks again.
    ///
    /// # Cancel safety
    ///
    /// May be dropped and called again at any time.
    pub async fn next(&mut self) -> Result<Option<HolderInfo>> {
        let name = self.name.as_ref().map_err(|why| Error::new(why.kind(), why.to_string()))?;
        loop {
            if let Some(asked_at) = self.asked_at {
                clock::sleep_until(asked_at + self.interval).await;
            }
            self.asked_at = Some(Instant::now());
            let leader = self.core.holder(name).await?.filter(|holder| holder.share.is_exclusive());
            let term = Some(leader.as_ref().map(|leader| (leader.owner.clone(), leader.token)));
            if term != self.told {
                self.told = term;
                return Ok(leader);
            }
        }
    }
}
