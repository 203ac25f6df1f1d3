//! `cerrojo acquire --owner`: a request that may be repeated, by the rule of the server's `/v1/acquire`.

use std::{env, pin::pin};

use cerrojo::{AnyLocker, Error, Identity, OwnerId, OwnerOrigin, Result, Wait, spi::Request};

use crate::{
    args::AcquireArgs,
    deadlock,
    grant::Grant,
    names::Names,
    output::Output,
    signals::Signals,
    waiting::{self, Waited, unless_interrupted},
};

/// Finds the owner's grant, or acquires the lock with that id. No failure releases it: an earlier call may have handed it out.
pub(super) async fn acquire(
    args: &AcquireArgs,
    (owner, identity): (OwnerId, Identity),
    store: &AnyLocker,
    signals: &mut Signals,
    output: Output,
) -> Result<Waited<Grant>> {
    let (names, share) = (Names::from(&args.name), args.share.get());
    let request = Request::new(args.name.clone(), args.ttl).with_share(share);
    let request = request.with_owner(owner).with_identity(identity);
    let cancel = request.cancel_handle();
    let ask = async {
        // Beside the hold of an enclosing run, a request must not queue up.
        let may_wait = deadlock::check(store, &names, share).await?.is_empty();
        let wait = if may_wait { args.lock_args.waiting() } else { Wait::No };
        store.acquire_for(request.with_wait(wait), OwnerOrigin::Named).await
    };
    let mut ask = pin!(waiting::with_progress(store, &names, &args.lock_args, output, ask));
    let lease = match unless_interrupted(signals, &mut ask).await {
        Waited::Ready(lease) => lease?,
        Waited::Interrupted(signal) => {
            // Only a request that runs to its end leaves the store's queue.
            cancel.cancel();
            drop(ask.await);
            return Ok(Waited::Interrupted(signal));
        }
    };
    let grant = Grant::delegated(&args.name, &lease);
    lease.detach().await?;
    Ok(Waited::Ready(grant))
}

/// Adds advice to a refusal by the owner in `CERROJO_OWNER`. The variable does not name the owner of a request: all
/// children of a script inherit it, and each of them would get the same lock.
pub(super) fn with_advice(error: Error) -> Error {
    let ours = env::var("CERROJO_OWNER").ok().and_then(|id| id.trim().parse::<OwnerId>().ok());
    let own_hold =
        error.holder().filter(|holder| ours.is_some_and(|ours| ours.short() == holder.owner));
    let Some(holder) = own_hold else { return error };
    let message = format!(
        "`{}` is taken by the owner in CERROJO_OWNER (to get its grant again, pass the id with --owner)",
        holder.name
    );
    Error::new(error.kind(), message).with_holder(Some(holder.clone()))
}
