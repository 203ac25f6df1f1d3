//! Acquires several names as one.

use std::time::Duration;

use futures_util::{StreamExt, future::BoxFuture, stream};

use super::{
    acquiring::{Core, late},
    any_guard::unless_lost,
    arguments::{Arguments, setters},
    guards::release_all,
    name_list::{NameList, name_setters},
};
use crate::{
    Activity, Guards, LeaseState, LockGuard, LostSignal, Result, clock, keeper::Hold,
    runtime::flag::Flag,
};

/// After so long a wait for one name, the names that are held tell others why.
const TELL_AFTER: Duration = Duration::from_millis(250);
/// For how many names that is done at a time.
const CALLS_MAX: usize = 16;

/// An acquisition of several names that has not started yet: await it. Each setting applies to all names.
#[must_use = "nothing is acquired until this is awaited"]
#[derive(Debug)]
pub struct AcquireAll<'a, G: 'a> {
    core: &'a Core,
    /// Gives a hold the type of guard that the locker promises.
    guard: fn(Hold) -> G,
    names: Result<NameList>,
    arguments: Arguments,
}

impl<'a, G: LockGuard> AcquireAll<'a, G> {
    pub(super) fn new(core: &'a Core, guard: fn(Hold) -> G, names: Result<NameList>) -> Self {
        Self { core, guard, names, arguments: Arguments::default() }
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
        Box::pin(async move {
            let holds = grant_all(self.core, &self.names?, self.arguments).await?;
            Ok(Guards::new(holds.into_iter().map(self.guard).collect()))
        })
    }
}

/// Starts again if a lock is lost while a later one is awaited.
pub(super) async fn grant_all(
    core: &Core,
    names: &NameList,
    arguments: Arguments,
) -> Result<Vec<Hold>> {
    let arguments = arguments.with_caller().await;
    // Otherwise it could wait for an earlier name, whose holder waits for the caller.
    for name in names.iter().skip(1) {
        core.check_own_holds(name, &arguments).await?;
    }
    loop {
        let mut holds = Vec::with_capacity(names.iter().len());
        let taken = take_in_order(core, names, &arguments, &mut holds).await;
        let is_lost = |signal: &LostSignal| signal.state() == LeaseState::Lost;
        let lost = holds.iter().map(|hold| hold.signal.clone()).find(is_lost);
        if taken.is_ok() && lost.is_none() {
            return Ok(holds);
        }
        // The keeper retries a release that has failed.
        drop(release_all(holds).await);
        taken?;
        if let Some(lost) = lost.filter(|_| arguments.wait.is_over()) {
            return Err(late(lost.name()));
        }
    }
}

async fn take_in_order(
    core: &Core,
    names: &NameList,
    arguments: &Arguments,
    holds: &mut Vec<Hold>,
) -> Result<()> {
    let mut told = 0;
    for name in names.iter() {
        let mut request =
            Box::pin(core.acquire(Ok(name.clone()), names.arguments_for(name, arguments)));
        let soon = match holds.is_empty() {
            true => Ok((&mut request).await),
            false => clock::within(TELL_AFTER, &mut request).await,
        };
        let hold = match soon {
            Ok(hold) => hold,
            Err(clock::Elapsed) => {
                told = holds.len();
                let (awaits, is_answered) = (Activity::Awaits(name.clone()), Flag::default());
                let answer = async { (request.await, is_answered.set()).0 };
                tokio::join!(answer, tell(core, holds, Some(&awaits), &is_answered)).0
            }
        };
        holds.push(hold?);
    }
    tell(core, holds.get(..told).unwrap_or_default(), None, &Flag::default()).await;
    Ok(())
}

/// Sets the activity of these holds, until `stop` is set or a call fails. It is only shown, so a failure is no error. Each call that
/// has begun is awaited, so that it does not overtake a later one.
async fn tell(core: &Core, holds: &[Hold], activity: Option<&Activity>, stop: &Flag) {
    let holds: Vec<_> = holds.iter().map(|hold| hold.signal.clone()).collect();
    let has_failed = &Flag::default();
    let set = |hold: LostSignal| async move {
        if !stop.is_set()
            && !has_failed.is_set()
            && core.set_activity(hold.name(), hold.owner(), activity).await.is_err()
        {
            has_failed.set();
        }
    };
    stream::iter(holds).for_each_concurrent(CALLS_MAX, set).await;
}
