//! The result of a case, and the checks that can fail it: conditions, and waits with a time limit.

use std::{error::Error, fmt, future::Future, panic::Location, time::Duration};

use crate::clock;

/// The result of a case.
pub(crate) type Verdict = Result<(), Failure>;

/// Why a case failed, and where.
pub(crate) struct Failure(String);

impl Failure {
    #[track_caller]
    pub(crate) fn new(why: impl fmt::Display) -> Self {
        let place = Location::caller();
        Self(format!("{}:{}: {why}", place.file(), place.line()))
    }
}

impl<E: Error> From<E> for Failure {
    #[track_caller]
    fn from(error: E) -> Self {
        let mut why = error.to_string();
        let mut source = error.source();
        while let Some(cause) = source {
            let cause_said = cause.to_string();
            if !why.contains(&cause_said) {
                why = format!("{why}: {cause_said}");
            }
            source = cause.source();
        }
        Self::new(why)
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl fmt::Debug for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// Ends the case with a failure unless the condition holds.
macro_rules! check {
    ($condition:expr, $($why:tt)+) => {
        if !$condition {
            return Err($crate::conformance::checks::Failure::new(format!($($why)+)));
        }
    };
}
pub(crate) use check;

/// The time limit for a step that should not have to wait. It is generous, because the machine may be busy.
pub(crate) const PATIENCE: Duration = Duration::from_secs(20);

/// Awaits `work`, for at most [`PATIENCE`].
#[track_caller]
pub(crate) fn soon<F: Future>(
    what: &str,
    work: F,
) -> impl Future<Output = Result<F::Output, Failure>> + use<F> {
    let late = Failure::new(format!("{what}: not within {PATIENCE:?}"));
    async move { clock::within(PATIENCE, work).await.map_err(|_| late) }
}

/// Waits until `condition` holds, looking often, within [`PATIENCE`].
#[track_caller]
pub(crate) fn eventually(
    what: &str,
    mut condition: impl FnMut() -> bool,
) -> impl Future<Output = Result<(), Failure>> {
    soon(what, async move {
        while !condition() {
            clock::sleep(Duration::from_millis(2)).await;
        }
    })
}
