//! The requests that only read: locks and their waiters, and the state of the server itself.

use std::sync::Arc;

use axum::{extract, http::header::CONTENT_TYPE, response::IntoResponse};
use cerrojo::{Error, ErrorKind, LockName, Ttl};
use serde::Serialize;

use super::{
    caller::Caller,
    json::{Json, Query},
};
use crate::{
    access::Right,
    protocol::{
        Kind, Problem,
        answers::{HeldLock, Lock, Locks, Waiters, millis},
        requests::{ListQuery, NameQuery, NoFields},
        values::{self, SILENCE_MAX},
    },
    state::State,
    store::{self, Listed, Listing},
};

/// A page ends after the lock with which it has so many holders.
const PAGE_HOLDERS: usize = 1_000;

/// The error of a failed read. A read changes nothing, so its outcome is never unknown.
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
    let (holders, last) = page(&caller, query).await?;
    let page = Listing { holders, last }.completed(&caller.state.store, PAGE_HOLDERS);
    let page = page.await.map_err(unread)?;
    let locks = page.locks().filter_map(HeldLock::of).collect();
    Ok(Json(Locks { locks, next: page.last.map(|last| last.to_string()) }))
}

/// One page of the locks or jobs that the client may see, and its last name if another page follows.
pub(super) async fn page<T: Listed>(
    caller: &Caller,
    query: ListQuery,
) -> Result<(Vec<T>, Option<LockName>), Problem> {
    caller.client.check_right(Right::Look)?;
    let (wanted, limit) = (values::prefix(query.prefix)?, values::limit(query.limit)?);
    let after = query.after.filter(|after| !after.is_empty());
    let after = after.map(|after| values::name("after", &after)).transpose()?;
    // One more than the limit tells whether there is a next page.
    let mut found = Vec::new();
    for prefix in caller.client.prefixes_within(&wanted) {
        let room @ 1.. = limit + 1 - found.len() else { break };
        found.extend(caller.state.store.list(prefix, after.as_ref(), room).await.map_err(unread)?);
    }
    let last = store::cut(&mut found, limit);
    Ok((found, last))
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

#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(super) struct Info {
    version: &'static str,
    /// Whether grants have a fencing token.
    fenced: bool,
    /// How long a leader should pause after its term, so that another candidate wins.
    stand_back_ms: u64,
    /// `acquire` and `hold` take `answer_within`. A longer one counts as this.
    answer_within_ms_max: u64,
    /// The scheme of the store's URL, such as `postgres`.
    store: String,
    /// The store's URL without its login and options. Null without the right `look`.
    store_address: Option<String>,
    /// The host and the address of the server that answers. Null without the right `look`.
    server: Option<String>,
    /// The name of the client that asks.
    client: String,
    rights: Vec<Right>,
    prefixes: Vec<String>,
}

/// Describe the server, and the client's rights
#[cfg_attr(test, utoipa::path(get, path = "/v1/info",
    responses((status = 200, description = "The description.", body = Info))))]
pub(super) async fn info(caller: Caller, _: Query<NoFields>) -> Json<Info> {
    let (state, may_look) = (&caller.state, caller.client.rights.contains(&Right::Look));
    let address = state.store.address();
    Json(Info {
        version: env!("CARGO_PKG_VERSION"),
        fenced: caller.state.store.locker().is_fenced(),
        stand_back_ms: millis(caller.state.store.locker().stand_back(Ttl::default())),
        answer_within_ms_max: millis(SILENCE_MAX),
        store: address.split(':').next().unwrap_or_default().to_owned(),
        store_address: may_look.then_some(address),
        server: may_look.then(|| state.name.clone()),
        client: caller.client.name.to_string(),
        rights: caller.client.rights.clone(),
        prefixes: caller.client.prefixes.clone(),
    })
}

pub(super) async fn metrics(caller: Caller) -> Result<impl IntoResponse, Problem> {
    caller.client.check_right(Right::Look)?;
    let (state, may_see) = (&caller.state, |name: &str| caller.client.may(Right::Look, name));
    let of_jobs = state.job_meters.render(state.store.locker(), may_see).await;
    Ok(([(CONTENT_TYPE, "text/plain; version=0.0.4; charset=utf-8")], state.metrics() + &of_jobs))
}

pub(super) async fn openapi() -> impl IntoResponse {
    ([(CONTENT_TYPE, "application/json")], include_str!("../../openapi.json"))
}

pub(super) async fn healthz() -> &'static str {
    "ok\n"
}

pub(super) async fn readyz(state: extract::State<Arc<State>>) -> Result<&'static str, Problem> {
    if state.stopping.is_cancelled() {
        return Err(Problem::stopping());
    }
    match state.store.is_up() {
        true => Ok("ok\n"),
        false => Err(Problem::new(Kind::Unavailable, "the store does not answer: see the log")),
    }
}
