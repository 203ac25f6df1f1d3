//! The requests that name a lease by its owner id: `renew`, `downgrade`, `activity`, `release` and `cancel`.

use std::pin::pin;

use cerrojo::{Delegated, ErrorKind, FencingToken, HolderInfo, LockName, OwnerId, Share, clock};

use super::{caller::Caller, json::Json};
use crate::{
    access::Right,
    events::Change,
    owners::settle,
    protocol::{
        Kind, Problem,
        answers::{Cancelled, Described, Downgraded, Grant, Released, Terms},
        requests::{ActivityRequest, OwnerRequest, ReleaseRequest, RenewRequest},
        values,
    },
    state::State,
};

pub(super) fn named(
    caller: &Caller,
    name: &str,
    owner: &str,
) -> Result<(LockName, OwnerId), Problem> {
    let (name, owner) = (caller.lock(Right::Acquire, name)?, values::owner(owner)?);
    caller.report.set_holder(owner.short(), None);
    Ok((name, owner))
}

/// Renew a lease
#[cfg_attr(test, utoipa::path(post, path = "/v1/renew", request_body = RenewRequest,
    responses((status = 200, description = "The lease is renewed.", body = Grant))))]
pub(super) async fn renew(
    caller: Caller,
    Json(fields): Json<RenewRequest>,
) -> Result<Json<Grant>, Problem> {
    let (name, owner) = named(&caller, &fields.name, &fields.owner)?;
    let ttl = values::ttl(fields.ttl.as_ref())?;
    let permit = clock::within(values::SILENCE_MAX, caller.state.renewals.permit(&name, owner));
    let permit = permit.await.map_err(|clock::Elapsed| {
        let detail = "other renewals of this lease still wait for the store: ask again";
        Problem::new(Kind::Unavailable, detail)
    })?;
    let work = async move |caller: Caller| {
        let locker = caller.state.store.locker();
        let mut renewal = pin!(locker.renew(&name, owner, ttl));
        // A call that hangs must not keep the client's next attempt from the store.
        let in_time = clock::within(ttl.get() / 4, &mut renewal).await;
        drop(permit);
        let renewed = match in_time {
            Ok(renewed) => renewed?,
            Err(clock::Elapsed) => renewal.await?,
        };
        let (token, store_id) = (renewed.token().map(FencingToken::get), renewed.store_id());
        let (share, ttl, valid_until) = (renewed.share(), renewed.ttl(), renewed.valid_until());
        caller.report.set_holder(owner.short(), token);
        caller.report.set_share(share);
        if share.is_exclusive() {
            caller.state.grants.forget_others((&name, owner), caller.report.received);
        }
        caller.note((&name, owner), valid_until, None);
        caller.state.events.renewed(&name, owner.short(), valid_until);
        let terms =
            Terms { owner, share, token, store_id, version: renewed.version(), ttl, valid_until };
        Ok(Json(Grant::new(&name, &terms, caller.report.received)))
    };
    caller.finish(work).await
}

/// Go from writing to reading
///
/// The exclusive lease becomes a shared one in one step, and keeps its token. A shared one stays as it is.
#[cfg_attr(test, utoipa::path(post, path = "/v1/downgrade", request_body = OwnerRequest,
    responses((status = 200, description = "The lease is shared.", body = Downgraded))))]
pub(super) async fn downgrade(
    caller: Caller,
    Json(fields): Json<OwnerRequest>,
) -> Result<Json<Downgraded>, Problem> {
    let (name, owner) = named(&caller, &fields.name, &fields.owner)?;
    let work = async move |caller: Caller| {
        let expectation = caller.state.events.expect(&name, owner.short(), Change::Downgraded);
        caller.state.store.locker().downgrade(&name, owner).await?;
        expectation.done(|| HolderInfo::new(name.clone(), &owner));
        Ok(Json(Downgraded { name: fields.name, share: Share::Shared.to_string() }))
    };
    caller.finish(work).await
}

/// Tell others why a lock is kept without work
///
/// They find it in the holder's fields of the same names. A request with neither field clears it.
#[cfg_attr(test, utoipa::path(post, path = "/v1/activity", request_body = ActivityRequest,
    responses((status = 200, description = "The store keeps it, if it can.", body = Described))))]
pub(super) async fn activity(
    caller: Caller,
    Json(fields): Json<ActivityRequest>,
) -> Result<Json<Described>, Problem> {
    let (name, owner) = named(&caller, &fields.name, &fields.owner)?;
    let activity = values::activity(fields.kept_until_ms.as_ref(), fields.awaits.as_deref())?;
    let work = async move |caller: Caller| {
        caller.state.store.locker().set_activity(&name, owner, activity.as_ref()).await?;
        Ok(Json(Described { name: fields.name }))
    };
    caller.finish(work).await
}

/// Release a lock
///
/// It also takes the owner out of the queue.
#[cfg_attr(test, utoipa::path(post, path = "/v1/release", request_body = ReleaseRequest,
    responses((status = 200, description = "The lock is released, unless it has another `version`.", body = Released))))]
pub(super) async fn release(
    caller: Caller,
    Json(fields): Json<ReleaseRequest>,
) -> Result<Json<Released>, Problem> {
    let (name, owner) = named(&caller, &fields.name, &fields.owner)?;
    let version = fields.version.as_deref().map(values::version).transpose()?;
    let work = async move |caller: Caller| {
        caller.state.owners.cancel(&name, owner).await;
        let present = end(&caller.state, (&name, owner), version).await?;
        if present.is_some() {
            caller.report.set_success("changed");
        }
        let version = present.map(|version| version.to_string());
        Ok(Json(Released { name: fields.name, released: version.is_none(), version }))
    };
    caller.finish(work).await
}

/// End a wait
///
/// The owner's waiting request at this server answers `contended`, or a grant if that came first.
#[cfg_attr(test, utoipa::path(post, path = "/v1/cancel", request_body = OwnerRequest,
    responses((status = 200, description = "The owner does not wait here.", body = Cancelled))))]
pub(super) async fn cancel(
    caller: Caller,
    Json(fields): Json<OwnerRequest>,
) -> Result<Json<Cancelled>, Problem> {
    let (name, owner) = named(&caller, &fields.name, &fields.owner)?;
    let cancelled = caller.state.owners.cancel(&name, owner).await;
    Ok(Json(Cancelled { name: fields.name, cancelled }))
}

/// Releases with the lease if this server has it, and otherwise by the owner id. Returns the present version of a lease that has
/// another `version`, and stays.
pub(super) async fn end(
    state: &State,
    (name, owner): (&LockName, OwnerId),
    version: Option<u64>,
) -> cerrojo::Result<Option<u64>> {
    let release = async {
        let kept = state.grants.take_lease(name, owner);
        let kept = kept.filter(|kept| !kept.lockers.has_changed().unwrap_or(true));
        match (kept.map(|kept| kept.lease), version) {
            (Some(lease), None) => lease.release().await.map(|()| None),
            (None, None) => state.store.locker().release(name, owner).await.map(|()| None),
            (lease, Some(version)) => {
                if let Some(lease) = lease
                    && release_kept(lease, version).await?
                {
                    return Ok(None);
                }
                state.store.locker().release_version(name, owner, version).await
            }
        }
    };
    recorded(state, (name, owner), release).await
}

/// Releases a lease that this server has kept. False: the lease has changed, or the client means another version.
async fn release_kept(lease: Delegated, version: u64) -> cerrojo::Result<bool> {
    if lease.version() != Some(version) {
        settle(lease).await;
        return Ok(false);
    }
    match lease.release_unchanged().await {
        Err(error) if error.kind() == ErrorKind::Lost => Ok(false),
        released => released.map(|()| true),
    }
}

/// Runs a release, and reports it to the table of grants and the event listeners. If it returns a version, the lease stays.
pub(super) async fn recorded(
    state: &State,
    (name, owner): (&LockName, OwnerId),
    release: impl Future<Output = cerrojo::Result<Option<u64>>>,
) -> cerrojo::Result<Option<u64>> {
    let expectation = state.events.expect(name, owner.short(), Change::Released);
    let released = release.await;
    match &released {
        Ok(None) => expectation.done(|| HolderInfo::new(name.clone(), &owner)),
        Err(error) if error.kind() == ErrorKind::Lost => {}
        Ok(Some(_)) | Err(_) => return released,
    }
    state.grants.remove(name, |known| known == owner);
    released
}
