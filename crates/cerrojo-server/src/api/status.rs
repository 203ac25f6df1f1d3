//! What the server says about itself.

use std::sync::Arc;

use axum::{extract, http::header::CONTENT_TYPE, response::IntoResponse};
use cerrojo::Ttl;
use serde::Serialize;

use super::{
    caller::Caller,
    json::{Json, Query},
};
use crate::{
    access::Right,
    protocol::{Kind, Problem, answers::millis, requests::NoFields, values::SILENCE_MAX},
    state::State,
};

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
    Ok(([(CONTENT_TYPE, "text/plain; version=0.0.4; charset=utf-8")], caller.state.metrics()))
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
