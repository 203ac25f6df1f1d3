//! Leases that are acquired for another process, which renews and releases them by the owner id.

use std::sync::Arc;

use super::{
    acquisition::{Attempts, acquire, give_up, is_fresh, obtain, resume},
    calls::{did_nothing, limited, renew_once},
    hold::{Hold, Origin, start_hold},
    refusal::refused,
    shared::Shared,
};
use crate::{
    Error, ErrorKind, HolderInfo, LockName, Result, clock,
    runtime::process::Process,
    spi::{Acquired, Backend, CALL_LIMIT, Lease, Refusal, Request},
};

/// Who has chosen the owner id of a [request for another process](crate::Locker::acquire_for).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OwnerOrigin {
    /// It is new, and no other process knows it. After a failure, a possible grant is released.
    New,
    /// The other process, which may have asked before and may ask again, also elsewhere. A lease that it holds is found
    /// again. Nothing is ever released, because that process may rely on it.
    Named,
}

/// A lease with its whole TTL.
pub(crate) async fn obtain_for<B: Backend>(
    shared: &Arc<Shared<B>>,
    request: &mut Request,
    origin: OwnerOrigin,
) -> Result<B::Lease> {
    let open = shared.open.token();
    let mut lease = match origin {
        OwnerOrigin::New => obtain(shared, request, &open).await?,
        OwnerOrigin::Named => {
            request.share_owner();
            obtain_named(shared, request).await?
        }
    };
    if is_fresh(shared, &lease) {
        return Ok(lease);
    }
    let Err(error) = Box::pin(renew_once(&mut lease, request.name())).await else {
        return Ok(lease);
    };
    let is_gone = error.kind() == ErrorKind::Lost;
    if origin == OwnerOrigin::New {
        Box::pin(give_up(lease, request.name())).await;
    }
    let kind = if is_gone { ErrorKind::Unavailable } else { ErrorKind::Indeterminate };
    let message = format!("`{}` was granted, but did not get its whole TTL", request.name());
    Err(Error::new(kind, message).with_source(error))
}

/// Never asks for a lock that the owner holds. A failed attempt could remove that lease, and in another session the owner would
/// wait behind itself.
async fn obtain_named<B: Backend>(shared: &Shared<B>, request: &Request) -> Result<B::Lease> {
    let refusal = match Box::pin(own_hold(shared, request)).await? {
        Some(own) if own.share != request.share() => return Err(other_share(request, &own)),
        Some(own) => Refusal::by(Some(own)),
        None => match acquire(shared, request).await {
            Attempts { answer: Ok(Acquired::Granted(lease)), .. } => return Ok(lease),
            Attempts { answer: Ok(Acquired::Refused(refusal)), .. } => refusal,
            Attempts { answer: Err(error), may_be_granted } => {
                return Err(Box::pin(withdraw(shared, request, error, may_be_granted)).await);
            }
        },
    };
    // A refusal names only one of several holders.
    let may_be_own = |holder: &HolderInfo| is_own(request, holder) || !holder.share.is_exclusive();
    if request.is_cancelled() || !refusal.holder().is_some_and(may_be_own) {
        return Err(Box::pin(refused(shared, request, refusal)).await);
    }
    match Box::pin(resume_for(shared, request)).await {
        Err(error) if error.kind() == ErrorKind::Lost => {
            Err(Box::pin(refused(shared, request, refusal)).await)
        }
        resumed => resumed,
    }
}

fn other_share(request: &Request, own: &HolderInfo) -> Error {
    let (name, held, asked) = (request.name(), own.share, request.share());
    let message = format!(
        "this owner holds `{name}` as {held}, but this request says {asked}; \
         for another share, release and acquire with a new owner id"
    );
    Error::new(ErrorKind::Invalid, message)
}

fn is_own(request: &Request, holder: &HolderInfo) -> bool {
    holder.owner == request.owner().short()
}

async fn own_hold<B: Backend>(shared: &Shared<B>, request: &Request) -> Result<Option<HolderInfo>> {
    let holders = limited("acquire", shared.backend.holders(request.name())).await;
    Ok(holders.map_err(did_nothing)?.into_iter().find(|holder| is_own(request, holder)))
}

/// The owner's lease, ready to be kept here but not bound to this process, as a resumed one may be.
pub(crate) async fn resume_for<B: Backend>(
    shared: &Shared<B>,
    request: &Request,
) -> Result<B::Lease> {
    let renewed = shared.backend.renew(request.name(), request.owner(), request.ttl());
    let lease = limited("renew", renewed).await?;
    if lease.ends_by_itself() { Ok(lease) } else { resume(shared, request).await }
}

/// Returns the error for the caller, who must learn that an earlier attempt may have been granted.
async fn withdraw<B: Backend>(
    shared: &Shared<B>,
    request: &Request,
    error: Error,
    may_be_granted: bool,
) -> Error {
    let withdrawn = shared.backend.withdraw(request.name(), request.owner());
    // What is left ends with its TTL.
    let _ = clock::within(CALL_LIMIT, withdrawn).await;
    if !may_be_granted || error.kind() != ErrorKind::Unavailable {
        return error;
    }
    let message = format!("it is unknown whether `{}` was granted", request.name());
    Error::new(ErrorKind::Indeterminate, message).with_source(error)
}

/// Starts to renew the lease here. It counts as resumed: no failure of this process releases it.
///
/// Must be called inside a runtime.
pub(crate) fn keep<B: Backend>(shared: &Arc<Shared<B>>, name: LockName, lease: B::Lease) -> Hold {
    let (open, process) = (shared.open.token(), Process::this());
    let origin = Origin { name, ttl: lease.ttl(), turn: None, open, process, is_resumed: true };
    start_hold(shared, tokio::runtime::Handle::current().id(), lease, origin).1
}
