//! What becomes of the lock when the command has ended.

use std::time::Duration;

use cerrojo::{AnyLocker, Error, ErrorKind, Instant, Result, Ttl};

use super::runner::{Ended, Runner};
use crate::{
    held::{Grant, Held},
    output::millis,
};

/// For how long the lock is to stand after a command that was quick and had success. None: it is given back.
pub(super) fn is_to_stand(
    at_least: Option<Ttl>,
    held_since: Instant,
    ended: &Ended,
) -> Option<Duration> {
    let is_success = matches!(ended, Ended::ByItself(status) if status.success());
    let rest = (held_since + at_least?.get()).remaining();
    (is_success && !rest.is_zero()).then_some(rest)
}

/// What the store does not answer to the runner, the guardian asks on: the program need not wait for it.
pub(super) async fn give_back(held: Held, runner: &mut Runner<'_>) -> Result<()> {
    let released = held.release().await;
    match &released {
        Err(error) if error.kind() != ErrorKind::Lost => runner.give_up_on_store(),
        _ => runner.settled(),
    }
    released
}

/// Nobody renews it any more. What stands for less than its TTL the guardian gives back, in the background, and should that be killed, the TTL.
pub(super) async fn leave_standing(
    store: &AnyLocker,
    held: Held,
    rest: Duration,
    runner: &Runner<'_>,
) -> Result<()> {
    let end = Instant::now() + rest;
    let valid_until = held.signal().valid_until();
    let grant = held.detach().await.inspect_err(|_| runner.settled())?;
    let ttl = grant.ttl().get();
    if rest <= ttl {
        runner.leave_lease(end);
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
    let renewed = Grant::renew(store, grant.name(), grant.owner(), ttl).await;
    renewed.map(drop).map_err(|error| match error.kind() {
        ErrorKind::Lost => error,
        kind => {
            let message = format!(
                "`{}` stands for no longer than its TTL, and not for --hold-at-least",
                grant.name()
            );
            Error::new(kind, message).with_source(error)
        }
    })
}
