//! Leases that are acquired for another process, which renews and releases them by the owner id.

use std::sync::Arc;

pub(crate) use super::record::Others;
use super::{
    acquisition::{Attempts, acquire, give_up, is_fresh, obtain, refused, resume},
    calls::{did_nothing, limited, renew_once},
    hold::{Hold, Origin, start_hold},
    shared::Shared,
};
use crate::{
    Error, ErrorKind, HolderInfo, LockName, Result, Share, clock,
    runtime::process::Process,
    spi::{Acquired, BoxLease, CALL_LIMIT, Refusal, Request},
};

/// How often a request for a named owner begins again, because another request of that owner has overtaken it.
const ROUNDS_MAX: u32 = 3;

/// Who has chosen the owner id of a [request for another process](crate::Locker::acquire_for).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OwnerOrigin {
    /// It is new, and no other process knows it. After a failure, a possible grant is released.
    New,
    /// The other process, which may have asked before and may ask again, also elsewhere. A lease that it holds is found
    /// again. Nothing is ever released, because that process may rely on it.
    Named,
}

/// Obtains a lease for another process. At least half of its TTL is left, or it has just been renewed.
pub(crate) async fn obtain_for(
    shared: &Arc<Shared>,
    request: &mut Request,
    origin: OwnerOrigin,
) -> Result<BoxLease> {
    let open = shared.open.token();
    let mut lease = match origin {
        OwnerOrigin::New => obtain(shared, request, &open, Default::default()).await?,
        OwnerOrigin::Named => Box::pin(obtain_named(shared, request)).await?,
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
async fn obtain_named(shared: &Shared, request: &mut Request) -> Result<BoxLease> {
    let mut refusal = Refusal::default();
    for _ in 0..ROUNDS_MAX {
        let holders = Box::pin(limited("acquire", shared.backend.holders(request.name()))).await;
        let holders = holders.map_err(did_nothing)?;
        request.share_owner(!holders.is_empty());
        let own = holders.into_iter().find(|holder| may_be_own(request, holder)).map(Box::new);
        // A server that was frozen finds requests whose clients have gone on elsewhere.
        if !request.is_still_wanted().await {
            break;
        }
        if let Some(own) = own {
            if own.broken {
                refusal = Refusal::by(Some(*own));
                break;
            }
            if let Some(lease) = Box::pin(own_lease(shared, request)).await? {
                return Ok(lease);
            }
        }
        refusal = match acquire(shared, request).await {
            Attempts { answer: Ok(Acquired::Granted(lease)), .. } => return Ok(lease),
            Attempts { answer: Ok(Acquired::Refused(refusal)), .. } => refusal,
            Attempts { answer: Err(error), may_be_granted, .. } => {
                return Err(Box::pin(withdraw(shared, request, error, may_be_granted)).await);
            }
        };
        // A refusal names only one of several holders.
        let may_hold =
            |holder: &HolderInfo| may_be_own(request, holder) || !holder.share.is_exclusive();
        if !request.is_cancelled()
            && refusal.holder().is_some_and(may_hold)
            && let Some(lease) = Box::pin(own_lease(shared, request)).await?
        {
            return Ok(lease);
        }
        // A store refuses a request that still waits only if its owner held the lock just then.
        if refusal.is_removed || !request.is_waiting() {
            break;
        }
    }
    Err(Box::pin(refused(shared, request, refusal)).await)
}

/// Renews the owner's lease, which only the whole owner id can do. `None`: it has none.
async fn own_lease(shared: &Shared, request: &Request) -> Result<Option<BoxLease>> {
    let found = async {
        let lease = renew_for(shared, request).await?;
        if lease.share() != request.share() {
            return Err(other_share(request, lease.share()));
        }
        ready_to_keep(shared, request, lease).await
    };
    match found.await {
        Err(error) if error.kind() == ErrorKind::Lost => Ok(None),
        found => found.map(Some),
    }
}

fn other_share(request: &Request, held: Share) -> Error {
    let (name, asked) = (request.name(), request.share());
    let message = format!(
        "this owner holds `{name}` as {held}, but this request says {asked}; \
         for another share, release and acquire with a new owner id"
    );
    Error::new(ErrorKind::Invalid, message)
}

/// The store shows only the first digits of an owner id, and another one may have the same.
fn may_be_own(request: &Request, holder: &HolderInfo) -> bool {
    holder.owner == request.owner().short()
}

/// The owner's lease, ready to be kept here but not bound to this process, as a resumed one may be.
pub(crate) async fn resume_for(shared: &Shared, request: &Request) -> Result<BoxLease> {
    ready_to_keep(shared, request, renew_for(shared, request).await?).await
}

async fn renew_for(shared: &Shared, request: &Request) -> Result<BoxLease> {
    limited("renew", shared.backend.renew(request.name(), request.owner(), request.ttl())).await
}

async fn ready_to_keep(shared: &Shared, request: &Request, lease: BoxLease) -> Result<BoxLease> {
    if lease.ends_by_itself() { Ok(lease) } else { resume(shared, request).await }
}

/// Returns the error for the caller, who must learn that an earlier attempt may have been granted.
async fn withdraw(shared: &Shared, request: &Request, error: Error, may_be_granted: bool) -> Error {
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
pub(crate) fn keep(shared: &Arc<Shared>, name: LockName, lease: BoxLease, others: Others) -> Hold {
    let (open, process) = (shared.open.token(), Process::this());
    let origin = Origin {
        name,
        ttl: lease.ttl(),
        slot: None,
        series: None,
        open,
        process,
        is_resumed: true,
        others,
    };
    start_hold(shared, tokio::runtime::Handle::current().id(), lease, origin)
}
