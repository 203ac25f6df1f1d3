//! Releases the lock after the command has ended, or keeps it for `--hold-at-least`.

use std::time::Duration;

use cerrojo::{AnyGuard, AnyLocker, Error, ErrorKind, Instant, Result, Ttl};

use super::runner::{Ended, Runner};
use crate::{grant::Grant, output::millis};

/// How much longer the lock must stay held after a quick, successful command. `None`: release it now.
pub(super) fn remaining_hold(
    at_least: Option<Ttl>,
    held_since: Instant,
    ended: &Ended,
) -> Option<Duration> {
    let is_success = matches!(ended, Ended::ByItself(status) if status.success());
    let rest = (held_since + at_least?.get()).remaining();
    (is_success && !rest.is_zero()).then_some(rest)
}

/// If the store does not answer, the guardian retries the release, so the runner need not wait.
pub(super) async fn now(guard: AnyGuard, runner: &mut Runner<'_>) -> Result<()> {
    let released = guard.release().await;
    match &released {
        Err(error) if error.kind() != ErrorKind::Lost => runner.give_up_on_store(),
        _ => runner.settled(),
    }
    released
}

/// Detaches the lease. If the remaining time is less than the TTL, the guardian releases the lock on time, in the
/// background. If the guardian is killed, the lease expires.
pub(super) async fn after(
    store: &AnyLocker,
    guard: AnyGuard,
    requested: Ttl,
    rest: Duration,
    runner: &Runner<'_>,
) -> Result<()> {
    let end = Instant::now() + rest;
    let valid_until = guard.valid_until();
    let grant = Grant::acquired(&guard, requested);
    guard.detach().await.inspect_err(|_| runner.settled())?;
    let ttl = grant.ttl.get();
    if rest <= ttl {
        runner.release_at(end);
    } else {
        runner.settled();
    }
    // The last renewal may be a third of the TTL ago.
    if valid_until.is_some_and(|valid_until| valid_until >= end) {
        return Ok(());
    }
    renew(store, &grant, rest.max(ttl)).await
}

async fn renew(store: &AnyLocker, grant: &Grant, length: Duration) -> Result<()> {
    let ttl = Ttl::millis(millis(length)).map_err(Error::from)?;
    let renewed = store.renew(&grant.name, grant.owner, ttl).await;
    renewed.map(drop).map_err(|error| match error.kind() {
        ErrorKind::Lost => error,
        kind => {
            let message =
                format!("`{}` stays held only for its TTL, not for --hold-at-least", grant.name);
            Error::new(kind, message).with_source(error)
        }
    })
}
