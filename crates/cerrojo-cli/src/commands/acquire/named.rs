//! `cerrojo acquire --owner`: a request that may be repeated, by the rule of the server's `/v1/acquire`.

use std::{cell::Cell, env, pin::pin};

use cerrojo::{
    AnyLocker, BoundTo, Error, ErrorKind, OwnerId, OwnerOrigin, Result, Wait, spi::Request,
};

use crate::{
    args::AcquireArgs,
    deadlock::OuterHolds,
    grant::Grant,
    names::Names,
    output::Output,
    request::{LockRequest, retry_while_total_differs},
    signals::Signals,
    waiting::{self, Waited, unless_interrupted},
};

/// Finds the owner's grant, or acquires the lock with that id. No failure releases it: an earlier call may have handed it out.
pub(super) async fn acquire(
    args: &AcquireArgs,
    owner: OwnerId,
    store: &AnyLocker,
    signals: &mut Signals,
    output: Output,
) -> Result<Waited<Grant>> {
    let (names, share) = (Names::from(&args.name), args.share.get());
    let request = Request::new(args.name.clone(), args.ttl).with_share(share);
    let request = request.with_owner(owner).with_identity(store.identity().clone());
    let (lock_args, asking) = (&args.lock_args, Cell::new(false));
    let ask = async {
        let outer_holds = OuterHolds::read(store, &names, share, lock_args).await?;
        // Beside the hold of an enclosing run, a request must not queue up.
        let wait = if outer_holds.shared_names().next().is_none() {
            lock_args.waiting()
        } else {
            Wait::No
        };
        let ask = || async {
            if request.is_cancelled() {
                return Err(Error::new(ErrorKind::Contended, "a signal has ended the wait"));
            }
            asking.set(true);
            let lease =
                store.acquire_for(request.clone().with_wait(wait), OwnerOrigin::Named).await;
            asking.set(false);
            lease
        };
        retry_while_total_differs(lock_args, ask).await.map_err(|error| outer_holds.explain(error))
    };
    let awaited =
        LockRequest { names: &names, share, ttl: args.ttl, lock_args, bound_to: BoundTo::Nothing };
    let mut ask = pin!(waiting::with_progress(store, &awaited, output, ask));
    let lease = match unless_interrupted(signals, &mut ask).await {
        Waited::Ready(lease) => lease?,
        Waited::Interrupted(signal) => {
            // Only a request that runs to its end leaves the store's queue.
            request.cancel_handle().cancel();
            if asking.get() {
                drop(ask.await);
            }
            return Ok(Waited::Interrupted(signal));
        }
    };
    let grant = Grant::delegated(&args.name, &lease);
    if lease.is_in_session() {
        lease.detach().await?;
    }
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
