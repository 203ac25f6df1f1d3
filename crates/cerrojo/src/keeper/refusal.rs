//! From a store's refusal to an error that names the reason.

use std::time::Duration;

use super::shared::Shared;
use crate::{
    Error, ErrorKind, HolderInfo, LockName, OwnerId, Share, WaiterInfo, clock,
    spi::{Admission, ArcBackend, Load, Refusal, Request, blocking_waiter},
};

/// How long the look at the queue may delay a refusal.
const LOOK_LIMIT: Duration = Duration::from_secs(1);

/// The error for a refused request.
pub(super) async fn refused(shared: &Shared, request: &Request, refusal: Refusal) -> Error {
    if request.is_cancelled() {
        return contended(request.name(), refusal);
    }
    explained(shared, (request.name(), request.share()), Some(request.owner()), refusal).await
}

/// The error for a refusal. Unless the holder that it names leaves too little, the queue is read: a waiter may be the reason.
pub(crate) async fn explained(
    shared: &Shared,
    (name, share): (&LockName, Share),
    owner: Option<OwnerId>,
    mut refusal: Refusal,
) -> Error {
    let blocks =
        |holder: &HolderInfo| Load::default().with(holder.share).admits(share) != Admission::Enter;
    if !refusal.is_explained && !refusal.holder().is_some_and(blocks) {
        let look = Box::pin(waiter_before(&shared.backend, (name, share), owner));
        refusal.waiter = clock::within(LOOK_LIMIT, look).await.ok().flatten().map(Box::new);
    }
    contended(name, refusal)
}

async fn waiter_before(
    backend: &ArcBackend,
    (name, share): (&LockName, Share),
    owner: Option<OwnerId>,
) -> Option<WaiterInfo> {
    let mut waiters = backend.waiters(name).await.ok().filter(|waiters| !waiters.is_empty())?;
    let own = owner.map(|owner| owner.short());
    waiters.retain(|waiter| Some(&waiter.id) != own.as_ref());
    blocking_waiter(&backend.holders(name).await.ok()?, &waiters, share).cloned()
}

fn contended(name: &LockName, refusal: Refusal) -> Error {
    let Refusal { holder, waiter, why, is_removed, .. } = refusal;
    if is_removed {
        let message = format!(
            "the wait for `{name}` was ended: an operator has removed this waiter from the queue"
        );
        return Error::new(ErrorKind::Contended, message).about(name).of_removed_waiter();
    }
    let error = Error::new(ErrorKind::Contended, format!("`{name}` is taken")).about(name);
    let error =
        error.with_holder(holder.map(|holder| *holder)).with_waiter(waiter.map(|waiter| *waiter));
    match why {
        Some(why) => error.with_source(why),
        None => error,
    }
}
