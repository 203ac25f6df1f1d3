//! The requests that look: `lock`, `locks` and `waiters`.

use cerrojo::{Error, ErrorKind};

use super::{
    caller::Caller,
    json::{Json, Query},
};
use crate::{
    access::Right,
    listing::{self, Listing},
    protocol::{
        Kind, Problem,
        answers::{HeldLock, Lock, Locks, Waiters},
        requests::{ListQuery, NameQuery},
        values,
    },
};

/// A page ends after the lock with which it has so many holders.
const PAGE_HOLDERS: usize = 1_000;

/// A look changes nothing, so its outcome is never unknown.
pub(super) fn unread(error: Error) -> Problem {
    match error.kind() {
        ErrorKind::Indeterminate => Problem::new(Kind::Unavailable, error.to_string()),
        _ => error.into(),
    }
}

/// Show who holds a lock
#[cfg_attr(test, utoipa::path(get, path = "/v1/lock", params(NameQuery),
    responses((status = 200, description = "The lock, held or free.", body = Lock))))]
pub(super) async fn lock(
    caller: Caller,
    Query(query): Query<NameQuery>,
) -> Result<Json<Lock>, Problem> {
    let name = caller.lock(Right::Look, &query.name)?;
    let holders = caller.state.store.locker().holders(&name).await.map_err(unread)?;
    Ok(Json(match HeldLock::of(&holders) {
        Some(lock) => Lock::Held(Box::new(lock)),
        None => Lock::Free { name: query.name, held: false },
    }))
}

/// List the held locks, by name
///
/// It has only the names that the client may use. A page ends early when it has 1,000 holders.
#[cfg_attr(test, utoipa::path(get, path = "/v1/locks", params(ListQuery),
    responses((status = 200, description = "One page.", body = Locks))))]
pub(super) async fn locks(
    caller: Caller,
    Query(query): Query<ListQuery>,
) -> Result<Json<Locks>, Problem> {
    caller.client.check_right(Right::Look)?;
    let (wanted, limit) = (values::prefix(query.prefix)?, values::limit(query.limit)?);
    let after = query.after.filter(|after| !after.is_empty());
    let after = after.map(|after| values::name("after", &after)).transpose()?;
    // One more than the limit tells whether there is a next page.
    let mut holders = Vec::new();
    for prefix in caller.client.prefixes_within(&wanted) {
        let room @ 1.. = limit + 1 - holders.len() else { break };
        holders
            .extend(caller.state.store.list(prefix, after.as_ref(), room).await.map_err(unread)?);
    }
    let last = listing::cut(&mut holders, limit);
    let page = Listing { holders, last }.completed(&caller.state.store, PAGE_HOLDERS);
    let page = page.await.map_err(unread)?;
    let locks = page.locks().filter_map(HeldLock::of).collect();
    Ok(Json(Locks { locks, next: page.last.map(|last| last.to_string()) }))
}

/// List who waits for a lock
#[cfg_attr(test, utoipa::path(get, path = "/v1/waiters", params(NameQuery),
    responses((status = 200, description = "The store's queue.", body = Waiters))))]
pub(super) async fn waiters(
    caller: Caller,
    Query(query): Query<NameQuery>,
) -> Result<Json<Waiters>, Problem> {
    let name = caller.lock(Right::Look, &query.name)?;
    let mut waiters = caller.state.store.locker().waiters(&name).await.map_err(unread)?;
    for waiter in &mut waiters {
        if let Some(identity) = caller.state.owners.identity(&name, &waiter.id) {
            waiter.identity = identity;
        }
    }
    Ok(Json(Waiters { name: query.name, waiters: waiters.into_iter().map(Into::into).collect() }))
}
