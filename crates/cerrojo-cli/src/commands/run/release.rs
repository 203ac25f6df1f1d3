//! Releases the locks after the command has ended, or keeps them for `--hold-at-least`.

use std::time::Duration;

use cerrojo::{AnyLocker, Error, ErrorKind, Instant, Result, Ttl};

use super::runner::{Ended, Runner};
use crate::{acquisition::Held, grant::Grant, output::millis};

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
pub(super) async fn now(held: Held, runner: &mut Runner<'_>) -> Result<()> {
    let released = held.release().await;
    match is_known(&released) {
        true => runner.settled(),
        false => runner.give_up_on_store(),
    }
    released
}

/// Whether the store has answered a release.
pub(crate) fn is_known(released: &Result<()>) -> bool {
    released.as_ref().err().is_none_or(|error| error.kind() == ErrorKind::Lost)
}

/// Detaches the leases. If the remaining time is less than the TTL, the guardian releases the locks on time, in the
/// background. If the guardian is killed, the leases expire.
pub(super) async fn after(
    store: &AnyLocker,
    held: Held,
    requested: Ttl,
    rest: Duration,
    runner: &Runner<'_>,
) -> Result<()> {
    let end = Instant::now() + rest;
    let (mut detached, mut errors) = (Vec::new(), Vec::new());
    for guard in held {
        let lease = (Grant::acquired(&guard, requested), guard.valid_until());
        match guard.detach().await {
            Ok(()) => detached.push(lease),
            Err(error) => errors.push(error),
        }
    }
    if detached.iter().any(|(grant, _)| rest <= grant.ttl.get()) {
        runner.release_at(end);
    } else {
        runner.settled();
    }
    for (grant, valid_until) in detached {
        // The last renewal may be a third of the TTL ago.
        if valid_until.is_none_or(|valid_until| valid_until < end) {
            errors.extend(renew(store, &grant, rest.max(grant.ttl.get())).await.err());
        }
    }
    // A loss decides the exit code, so it goes first.
    errors.into_iter().min_by_key(|error| error.kind() != ErrorKind::Lost).map_or(Ok(()), Err)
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
