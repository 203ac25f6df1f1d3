//! Acquires several names as one.

use std::time::Duration;

use futures_util::{StreamExt, future::BoxFuture, stream};

use super::{
    any_guard::unless_lost,
    arguments::{Arguments, setters},
    grants::Grants,
    guards::release_all,
    locker::late,
    name_list::{NameList, name_setters},
};
use crate::{
    Activity, Guards, LeaseState, LockGuard, LostSignal, Result, clock, runtime::flag::Flag,
};

/// After so long a wait for one name, the names that are held tell others why.
const TELL_AFTER: Duration = Duration::from_millis(250);
/// For how many names that is done at a time.
const CALLS_MAX: usize = 16;

/// An acquisition of several names that has not started yet: await it. Each setting applies to all names.
#[must_use = "nothing is acquired until this is awaited"]
#[derive(Debug)]
pub struct AcquireAll<'a, G> {
    locker: &'a dyn Grants<G>,
    names: Result<NameList>,
    arguments: Arguments,
}

impl<'a, G: LockGuard> AcquireAll<'a, G> {
    pub(super) fn new(locker: &'a dyn Grants<G>, names: Result<NameList>) -> Self {
        Self { locker, names, arguments: Arguments::default() }
    }

    setters!();
    name_setters!();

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
        Box::pin(async move { grant_all(self.locker, &self.names?, self.arguments).await })
    }
}

/// Starts again if a lock is lost while a later one is awaited.
pub(super) async fn grant_all<G: LockGuard>(
    locker: &dyn Grants<G>,
    names: &NameList,
    arguments: Arguments,
) -> Result<Guards<G>> {
    let arguments = arguments.with_caller().await;
    // Otherwise it could wait for an earlier name, whose holder waits for the caller.
    for name in names.iter().skip(1) {
        locker.check(name, &arguments).await?;
    }
    loop {
        let mut guards = Vec::with_capacity(names.iter().len());
        let taken = take_in_order(locker, names, &arguments, &mut guards).await;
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
    names: &NameList,
    arguments: &Arguments,
    guards: &mut Vec<G>,
) -> Result<()> {
    let mut told = 0;
    for name in names.iter() {
        let mut request = locker.grant(Ok(name.clone()), names.arguments_for(name, arguments));
        let soon = match guards.is_empty() {
            true => Ok((&mut request).await),
            false => clock::within(TELL_AFTER, &mut request).await,
        };
        let guard = match soon {
            Ok(guard) => guard,
            Err(clock::Elapsed) => {
                told = guards.len();
                let (awaits, is_answered) = (Activity::Awaits(name.clone()), Flag::default());
                let answer = async { (request.await, is_answered.set()).0 };
                tokio::join!(answer, tell(locker, guards, Some(&awaits), &is_answered)).0
            }
        };
        guards.push(guard?);
    }
    tell(locker, guards.get(..told).unwrap_or_default(), None, &Flag::default()).await;
    Ok(())
}

/// Sets the activity of these holds, until `stop` is set or a call fails. It is only shown, so a failure is no error. Each call that
/// has begun is awaited, so that it does not overtake a later one.
async fn tell<G: LockGuard>(
    locker: &dyn Grants<G>,
    guards: &[G],
    activity: Option<&Activity>,
    stop: &Flag,
) {
    let holds: Vec<_> = guards.iter().map(G::lost_signal).collect();
    let has_failed = &Flag::default();
    let set = |hold: LostSignal| async move {
        if !stop.is_set()
            && !has_failed.is_set()
            && locker.set_activity(&hold, activity).await.is_err()
        {
            has_failed.set();
        }
    };
    stream::iter(holds).for_each_concurrent(CALLS_MAX, set).await;
}
