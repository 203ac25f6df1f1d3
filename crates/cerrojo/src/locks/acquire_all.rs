//! Acquires several names as one.

use std::collections::BTreeSet;

use futures_util::future::BoxFuture;

use super::{
    any_guard::unless_lost,
    arguments::{Arguments, setters},
    grants::Grants,
    guards::release_all,
    locker::late,
};
use crate::{
    Error, ErrorKind, Guards, IntoLockName, LeaseState, LockGuard, LockName, LostSignal, Result,
};

/// The most names of one [`Locker::acquire_all`](crate::Locker::acquire_all).
const NAMES_MAX: usize = 1_000;

/// An acquisition of several names that has not started yet: await it. Each setting applies to all names.
#[must_use = "nothing is acquired until this is awaited"]
#[derive(Debug)]
pub struct AcquireAll<'a, G> {
    locker: &'a dyn Grants<G>,
    names: Result<BTreeSet<LockName>>,
    arguments: Arguments,
}

impl<'a, G: LockGuard> AcquireAll<'a, G> {
    pub(super) fn new(locker: &'a dyn Grants<G>, names: Result<BTreeSet<LockName>>) -> Self {
        Self { locker, names, arguments: Arguments::default() }
    }

    setters!();

    /// Acquires the names, [runs](Guards::run) `work`, and releases them. Errors and cancel safety are those of
    /// [`Locker::with`](crate::Locker::with).
    pub async fn with<T>(self, work: impl AsyncFnOnce(&Guards<G>) -> T) -> Result<T> {
        let guards = self.await?;
        let output = guards.run(work(&guards)).await?;
        unless_lost(guards.release().await, output)
    }
}

impl<'a, G: LockGuard> IntoFuture for AcquireAll<'a, G> {
    type Output = Result<Guards<G>>;
    type IntoFuture = BoxFuture<'a, Result<Guards<G>>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async move { grant_all(self.locker, &self.names?, &self.arguments).await })
    }
}

/// The names in the one order that all clients use: by their bytes.
pub(super) fn ordered(names: impl IntoIterator<Item: IntoLockName>) -> Result<BTreeSet<LockName>> {
    let mut ordered = BTreeSet::new();
    for name in names {
        ordered.insert(name.into_lock_name()?);
        if ordered.len() > NAMES_MAX {
            let message = format!("one request has at most {NAMES_MAX} names, this one has more");
            return Err(Error::new(ErrorKind::Invalid, message));
        }
    }
    if ordered.is_empty() {
        return Err(Error::new(
            ErrorKind::Invalid,
            "there is no name to acquire: give at least one",
        ));
    }
    Ok(ordered)
}

/// Starts again if a lock is lost while a later one is awaited.
pub(super) async fn grant_all<G: LockGuard>(
    locker: &dyn Grants<G>,
    names: &BTreeSet<LockName>,
    arguments: &Arguments,
) -> Result<Guards<G>> {
    loop {
        let mut guards = Vec::with_capacity(names.len());
        let taken = take_in_order(locker, names, arguments, &mut guards).await;
        let is_lost = |signal: &LostSignal| signal.state() == LeaseState::Lost;
        let lost = guards.iter().map(G::lost_signal).find(is_lost);
        if taken.is_ok() && lost.is_none() {
            return Ok(Guards::new(guards));
        }
        // The keeper retries a release that has failed.
        drop(release_all(guards).await);
        taken?;
        if let Some(lost) = lost.filter(|_| arguments.wait.is_over()) {
            return Err(late(lost.name()));
        }
    }
}

async fn take_in_order<G: LockGuard>(
    locker: &dyn Grants<G>,
    names: &BTreeSet<LockName>,
    arguments: &Arguments,
    guards: &mut Vec<G>,
) -> Result<()> {
    for name in names {
        guards.push(locker.grant(Ok(name.clone()), arguments.clone()).await?);
    }
    Ok(())
}
