//! Waiting with a time limit.

use std::{future::Future, time::Duration};

use super::verdict::Failure;
use crate::clock;

/// How long anything may take that has no reason to wait: generous, for a busy machine.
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
