//! `cerrojo run NAME` without a command: holds the lock until a signal comes.

use std::time::Duration;

use cerrojo::{AnyLocker, BoundTo, Error, ErrorKind, LeaseState};

use super::{job::is_loss, renewals};
use crate::{
    args::RunArgs,
    exit::{Exit, Failure},
    names::Names,
    output::Output,
    request::{Held, LockRequest},
    signals::Signals,
    store,
    waiting::{self, Waited, unless_interrupted},
};

pub(super) async fn run(
    args: &RunArgs,
    names: &Names,
    store: &str,
    output: Output,
) -> Result<Exit, Failure> {
    let mut signals = Signals::catch()?;
    let connect = store::connect_to_acquire(store, &args.lock_args, output);
    let store = match unless_interrupted(&mut signals, connect).await {
        Waited::Ready(store) => store?,
        Waited::Interrupted(signal) => return Ok(signal.into()),
    };
    let outcome = under_lock(args, names, &store, &mut signals, output).await;
    match (outcome, store::try_close(&store).await) {
        // The lock was held, and the release has failed.
        (Ok(Exit::Success), Err(error)) => Err(error.into()),
        (outcome, _) if is_loss(&outcome) => outcome,
        (outcome, closed) => {
            closed.err().iter().for_each(|error| output.warning(error));
            outcome
        }
    }
}

async fn under_lock(
    args: &RunArgs,
    names: &Names,
    store: &AnyLocker,
    signals: &mut Signals,
    output: Output,
) -> Result<Exit, Failure> {
    let (share, ttl, lock_args) = (args.share.get(), args.job.ttl, &args.lock_args);
    let request = LockRequest { names, share, ttl, lock_args, bound_to: BoundTo::ThisProcess };
    let acquire = waiting::acquire(store, &request, output);
    let held = match unless_interrupted(signals, acquire).await {
        Waited::Ready(held) => held?,
        Waited::Interrupted(signal) => return Ok(signal.into()),
    };
    let names = &names.held(&held);
    if !lock_args.quiet {
        output.only_holding(names);
    }
    // The reader may be slow. Meanwhile the lock is renewed and signals are handled.
    let kept = tokio::select! {
        biased;
        Err(failure) = print(&held, names, output) => Err(failure),
        never = renewals::warn_of_failures(&held, Duration::ZERO, output) => match never {},
        kept = until_interrupted(names, &held, signals) => kept,
    };
    let released = held.release().await;
    kept?;
    match released {
        Err(error) if error.kind() == ErrorKind::Lost => Err(error.into()),
        // A release with an unknown outcome is retried until the store is closed. Closing reports the result.
        _ => Ok(Exit::Success),
    }
}

/// One line for each name, in the user's order.
async fn print(held: &Held, names: &Names, output: Output) -> Result<(), Failure> {
    for guard in names.iter().filter_map(|name| held.get(name)) {
        output.held(guard).await?;
    }
    Ok(())
}

/// A signal is the normal way to end the hold, so it is no failure.
async fn until_interrupted(
    names: &Names,
    held: &Held,
    signals: &mut Signals,
) -> Result<(), Failure> {
    match unless_interrupted(signals, held.lost()).await {
        Waited::Interrupted(_) => Ok(()),
        Waited::Ready(()) => {
            let lost = held.iter().find(|guard| guard.state() == LeaseState::Lost);
            let name = lost.map_or(names.first(), |guard| guard.name());
            let token = renewals::tokens(lost);
            let message =
                format!("the lease of `{name}` is lost{token}: someone else may hold the lock");
            Err(Error::new(ErrorKind::Lost, message).into())
        }
    }
}
