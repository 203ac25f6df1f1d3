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
    protocol::{Kind, Problem, answers::millis, requests::NoFields},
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
    /// The name of the client that asks.
    client: String,
    rights: Vec<Right>,
    prefixes: Vec<String>,
}

/// Describe the server, and the client's rights
#[cfg_attr(test, utoipa::path(get, path = "/v1/info",
    responses((status = 200, description = "The description.", body = Info))))]
pub(super) async fn info(caller: Caller, _: Query<NoFields>) -> Json<Info> {
    Json(Info {
        version: env!("CARGO_PKG_VERSION"),
        fenced: caller.state.store.locker().is_fenced(),
        stand_back_ms: millis(caller.state.store.locker().stand_back(Ttl::default())),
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
