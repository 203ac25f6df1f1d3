//! Requests for several names: all of them, or any one. Both are built from plain acquisitions.

use std::{collections::HashSet, sync::Arc, time::Duration};

use futures_util::{
    StreamExt,
    future::BoxFuture,
    stream::{self, FuturesUnordered},
};

use super::{
    acquiring::{Arguments, Core, late},
    any_guard::{run_and_release, unless_lost},
    guards::release_all,
    request::setters,
};
use crate::{
    Activity, Error, ErrorKind, Guards, IntoLockName, LeaseState, LockGuard, LockName, LostSignal,
    Result, Wait, clock, keeper::Hold, runtime::flag::Flag,
};

/// After so long a wait for one name, the names that are held tell others why.
const TELL_AFTER: Duration = Duration::from_millis(250);
/// For how many names the activity is set at a time.
const ACTIVITY_CALLS_MAX: usize = 16;

/// The setters of a builder that has a field `names`.
macro_rules! name_setters {
    () => {
        /// Never waits for these of the names. Use it for a name of which the caller has a share through another locker or
        /// process: whoever keeps the request out may be waiting for that share.
        pub fn without_waiting_for(
            mut self,
            names: impl IntoIterator<Item: $crate::IntoLockName>,
        ) -> Self {
            self.names = self.names.and_then(|list| list.only_trying(names));
            self
        }
    };
}

#[cfg(feature = "blocking")]
pub(super) use name_setters;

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

/// Acquires all names. If one is lost while a later one is awaited, the whole set starts again at once, until the deadline.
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
    stream::iter(holds).for_each_concurrent(ACTIVITY_CALLS_MAX, set).await;
}

/// The pause between requests for a name that is in use with another number of permits. Such a request cannot wait in the store's
/// queue, so it is repeated until the deadline.
const OTHER_USE_PAUSE: Duration = Duration::from_secs(1);

/// An acquisition of one of several names that has not started yet: await it. Each setting applies to all names.
#[must_use = "nothing is acquired until this is awaited"]
#[derive(Debug)]
pub struct AcquireAny<'a, G: 'a> {
    core: &'a Core,
    /// Gives a hold the type of guard that the locker promises.
    guard: fn(Hold) -> G,
    names: Result<NameList>,
    arguments: Arguments,
}

impl<'a, G: LockGuard> AcquireAny<'a, G> {
    pub(super) fn new(core: &'a Core, guard: fn(Hold) -> G, names: Result<NameList>) -> Self {
        Self { core, guard, names, arguments: Arguments::default() }
    }

    setters!();
    name_setters!();

    /// Acquires one name, [runs](crate::Guard::run) `work`, and releases it. Errors and cancel safety are those of
    /// [`Locker::with`](crate::Locker::with).
    pub async fn with<T>(self, work: impl AsyncFnOnce(&G) -> T) -> Result<T> {
        run_and_release(self.await?, work).await
    }
}

impl<'a, G: LockGuard> IntoFuture for AcquireAny<'a, G> {
    type Output = Result<G>;
    type IntoFuture = BoxFuture<'a, Result<G>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(
            async move { grant_any(self.core, &self.names?, self.arguments).await.map(self.guard) },
        )
    }
}

/// Acquires one of the names. If it is lost while the other requests end, the whole choice starts again at once, until the deadline.
pub(super) async fn grant_any(core: &Core, names: &NameList, arguments: Arguments) -> Result<Hold> {
    let arguments = arguments.with_caller().await;
    loop {
        match first_free(core, names, &arguments).await {
            Err(error) if error.kind() == ErrorKind::Contended || error.kind().may_pass() => {
                if arguments.wait.is_over() {
                    return Err(error);
                }
            }
            answer => return answer,
        }
        let hold = first_granted(core, names, &arguments).await?;
        let signal = &hold.signal;
        if signal.state() != LeaseState::Lost {
            return Ok(hold);
        }
        if arguments.wait.is_over() {
            return Err(late(signal.name()));
        }
    }
}

/// Tries the names one after the other, so that it takes only one.
async fn first_free(core: &Core, names: &NameList, arguments: &Arguments) -> Result<Hold> {
    let mut refusal = None;
    for name in names.iter() {
        match Box::pin(
            core.acquire(Ok(name.clone()), Arguments { wait: Wait::No, ..arguments.clone() }),
        )
        .await
        {
            Err(error) if is_refusal(&error) => refusal = Some(to_report(refusal, error)),
            answer => return answer,
        }
    }
    Err(none_of(names, refusal))
}

/// Queues on all names. When it returns, the other requests have left their queues, and their grants are released.
async fn first_granted(core: &Core, names: &NameList, arguments: &Arguments) -> Result<Hold> {
    let ended = Arc::new(Flag::default());
    let ask = |name| ask_for(core, name, names.arguments_for(name, arguments), &ended);
    let mut requests: FuturesUnordered<_> = names.iter().map(ask).collect();
    let mut refusal = None;
    let first = loop {
        match requests.next().await {
            Some(Err(error)) if is_refusal(&error) => refusal = Some(to_report(refusal, error)),
            Some(answer) => break answer,
            None => break Err(none_of(names, refusal)),
        }
    };
    ended.set();
    let further = requests.filter_map(|answer| std::future::ready(answer.ok())).collect().await;
    // The keeper retries a release that has failed.
    drop(release_all(further).await);
    first
}

/// Waits for one name of the choice, until `ended` is set.
async fn ask_for(
    core: &Core,
    name: &LockName,
    arguments: Arguments,
    ended: &Arc<Flag>,
) -> Result<Hold> {
    let arguments = Arguments { ended: Some(Arc::clone(ended)), ..arguments };
    loop {
        match Box::pin(core.acquire(Ok(name.clone()), arguments.clone())).await {
            Err(error) if error.other_total().is_some() && !arguments.wait.is_over() => {
                arguments.wait.bound(clock::within(OTHER_USE_PAUSE, ended.wait())).await;
            }
            answer => return answer,
        }
    }
}

/// Whether the error is about the users of one name.
fn is_refusal(error: &Error) -> bool {
    error.kind() == ErrorKind::Contended || error.other_total().is_some()
}

/// The earlier refusal, unless only the later one names who is in the way.
fn to_report(earlier: Option<Error>, later: Error) -> Error {
    let is_usual =
        |error: &Error| error.kind() == ErrorKind::Contended && !error.is_waiter_removed();
    earlier.filter(|earlier| is_usual(earlier) || !is_usual(&later)).unwrap_or(later)
}

/// One of the refusals stands for all.
fn none_of(names: &NameList, refusal: Option<Error>) -> Error {
    let refusal = refusal.unwrap_or_else(|| Error::new(ErrorKind::Contended, "no name is free"));
    match names.iter().count() {
        1 => refusal,
        count => refusal.prefixed(&format!("none of the {count} names is free; ")),
    }
}

/// The most names of one request.
const NAMES_MAX: usize = 1_000;

/// At least one name, and each only once.
#[derive(Debug)]
pub(super) struct NameList {
    names: Vec<LockName>,
    /// These get one attempt, whatever the request's wait.
    only_tried: HashSet<LockName>,
}

impl NameList {
    /// In the caller's order.
    pub(super) fn of(given: impl IntoIterator<Item: IntoLockName>) -> Result<Self> {
        let (mut names, mut seen) = (Vec::new(), HashSet::new());
        for name in given {
            let name = name.into_lock_name()?;
            names.extend(seen.insert(name.clone()).then_some(name));
            if names.len() > NAMES_MAX {
                let message =
                    format!("one request has at most {NAMES_MAX} names, this one has more");
                return Err(Error::new(ErrorKind::Invalid, message));
            }
        }
        if names.is_empty() {
            return Err(Error::new(
                ErrorKind::Invalid,
                "there is no name to acquire: give at least one",
            ));
        }
        Ok(Self { names, only_tried: HashSet::new() })
    }

    /// In the one order that all clients use for a set: by their bytes.
    pub(super) fn ordered(given: impl IntoIterator<Item: IntoLockName>) -> Result<Self> {
        let mut list = Self::of(given)?;
        list.names.sort_unstable();
        Ok(list)
    }

    pub(super) fn only_trying(
        mut self,
        names: impl IntoIterator<Item: IntoLockName>,
    ) -> Result<Self> {
        for name in names {
            self.only_tried.insert(name.into_lock_name()?);
        }
        Ok(self)
    }

    pub(super) fn iter(&self) -> std::slice::Iter<'_, LockName> {
        self.names.iter()
    }

    pub(super) fn arguments_for(&self, name: &LockName, arguments: &Arguments) -> Arguments {
        let wait = if self.only_tried.contains(name) { Wait::No } else { arguments.wait };
        Arguments { wait, ..arguments.clone() }
    }
}
