//! Acquires any one of several names.

use std::{sync::Arc, time::Duration};

use futures_util::{StreamExt, future::BoxFuture, stream::FuturesUnordered};

use super::{
    acquiring::{Core, late},
    any_guard::run_and_release,
    arguments::{Arguments, setters},
    guards::release_all,
    name_list::{NameList, name_setters},
};
use crate::{
    Error, ErrorKind, LeaseState, LockGuard, LockName, Result, Wait, clock, keeper::Hold,
    runtime::flag::Flag,
};

/// Between the requests for a name that is in use with another number of permits. It has no place for this request.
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

/// Starts again if the lock is lost while the other requests end.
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
        match core
            .acquire(Ok(name.clone()), Arguments { wait: Wait::No, ..arguments.clone() })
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
        match core.acquire(Ok(name.clone()), arguments.clone()).await {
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
