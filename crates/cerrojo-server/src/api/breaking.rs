//! The operator's requests: `break` and `prune`.

use cerrojo::{Break, HolderInfo, LockName, OwnerId};

use super::{caller::Caller, inspect::unread, json::Json};
use crate::{
    access::Right,
    events::Change,
    protocol::{
        Kind, Problem,
        answers::{Broken, Pruned},
        requests::{BreakRequest, NoFields},
    },
};

/// Take a lock from its holder
///
/// The holder can no longer renew. The lock is free when the holder releases it or its validity ends.
#[cfg_attr(test, utoipa::path(post, path = "/v1/break", request_body = BreakRequest,
    responses((status = 200, description = "The lock is broken, or was free.", body = Broken))))]
pub(super) async fn break_lock(
    caller: Caller,
    Json(fields): Json<BreakRequest>,
) -> Result<Json<Broken>, Problem> {
    let name = caller.lock(Right::Break, &fields.name)?;
    let when = if fields.now == Some(true) { Break::Now } else { Break::AtExpiry };
    let work = async move |caller: Caller| {
        let holder = take(&caller, &name, when, fields.holder).await?;
        let free = if when == Break::Now || holder.is_none() { "now" } else { "at_expiry" };
        Ok(Json(Broken { name: fields.name, free, holder: holder.as_ref().map(Into::into) }))
    };
    caller.finish(work).await
}

/// `meant`: the only holder that may be broken.
async fn take(
    caller: &Caller,
    name: &LockName,
    when: Break,
    meant: Option<String>,
) -> Result<Option<HolderInfo>, Problem> {
    let (state, locker) = (&caller.state, caller.state.store.locker());
    let Some(seen) = locker.holder(name).await.map_err(unread)? else { return Ok(None) };
    if meant.is_some_and(|meant| meant != seen.owner) {
        return Err(another_holder(caller, &seen));
    }
    let change = if when == Break::Now { Change::BrokenAndFreed } else { Change::Broken };
    let expectation = state.events.expect(name, seen.owner, change);
    let Some(mut holder) = locker.break_lock(name, when).await? else {
        // The holder has gone, and may have passed the lock on.
        let next = locker.holder(name).await.map_err(unread)?;
        return next.map_or(Ok(None), |next| Err(another_holder(caller, &next)));
    };
    // Some stores report the state before the break, others the state after it.
    holder.broken = true;
    caller.report.set_holder(holder.owner.clone(), holder.token);
    expectation.done(|| holder.clone());
    let is_holder = |owner: OwnerId| owner.short() == holder.owner;
    match when {
        Break::Now => state.grants.remove(name, is_holder),
        Break::AtExpiry => state.grants.mark_broken(name, is_holder),
    }
    Ok(Some(holder))
}

fn another_holder(caller: &Caller, holder: &HolderInfo) -> Problem {
    let shown = caller.client.may(Right::Look, holder.name.as_str()).then(|| holder.into());
    let detail = format!("`{}` has another holder now, and was not broken", holder.name);
    Problem::new(Kind::Contended, detail).with_holder(shown)
}

/// Remove the records that the store no longer needs
#[cfg_attr(test, utoipa::path(post, path = "/v1/prune", request_body = NoFields,
    responses((status = 200, description = "How many were removed.", body = Pruned))))]
pub(super) async fn prune(caller: Caller, _: Json<NoFields>) -> Result<Json<Pruned>, Problem> {
    caller.client.check_all_names(Right::Break)?;
    let work = async |caller: Caller| Ok(caller.state.store.locker().prune().await?);
    Ok(Json(Pruned { pruned: caller.finish(work).await? }))
}
