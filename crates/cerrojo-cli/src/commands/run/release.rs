//! Releases the locks after the command has ended.

use cerrojo::{ErrorKind, Result};

use super::runner::Runner;
use crate::request::Held;

/// If the store does not answer, the guardian retries the release, so the runner need not wait.
pub(super) async fn now(held: Held, runner: &mut Runner<'_>) -> Result<()> {
    let released = held.release().await;
    match is_answered(&released) {
        true => runner.settled(),
        false => runner.leave_release_to_guardian(),
    }
    released
}

/// Whether the store has answered a release.
pub(crate) fn is_answered(released: &Result<()>) -> bool {
    released.as_ref().err().is_none_or(|error| error.kind() == ErrorKind::Lost)
}
