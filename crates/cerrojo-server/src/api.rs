//! The paths of the server, and what each does.

mod acquire;
mod acquisition;
mod breaking;
mod caller;
mod door;
mod events;
mod head;
mod hold;
mod inspect;
mod json;
mod later;
mod lease;
#[cfg(test)]
mod openapi;
mod report;
mod status;

use std::sync::Arc;

use axum::{
    Router,
    body::Body,
    http::{Method, StatusCode, Uri},
    response::Response,
    routing::{get, post},
};

pub(crate) use self::{door::Door, head::HEAD_BYTES_MAX};
use crate::{page, protocol::Problem, state::State};

/// A handler that takes a `Caller` runs only for a path that [`report`] knows, and that the door has checked.
fn router(state: Arc<State>) -> Router {
    Router::new()
        .route("/v1/acquire", post(acquire::acquire))
        .route("/v1/hold", post(hold::hold))
        .route("/v1/renew", post(lease::renew))
        .route("/v1/downgrade", post(lease::downgrade))
        .route("/v1/activity", post(lease::activity))
        .route("/v1/release", post(lease::release))
        .route("/v1/cancel", post(lease::cancel))
        .route("/v1/lock", get(inspect::lock))
        .route("/v1/locks", get(inspect::locks))
        .route("/v1/waiters", get(inspect::waiters))
        .route("/v1/events", get(events::events))
        .route("/v1/break", post(breaking::break_lock))
        .route("/v1/prune", post(breaking::prune))
        .route("/v1/info", get(status::info))
        .route("/metrics", get(status::metrics))
        .route("/", get(page::page))
        .route("/openapi.json", get(status::openapi))
        .route("/healthz", get(status::healthz))
        .route("/readyz", get(status::readyz))
        .method_not_allowed_fallback(wrong_method)
        .fallback(unknown_path)
        .with_state(state)
}

async fn wrong_method(method: Method, uri: Uri, body: Body) -> Response {
    let detail = format!("{} does not take {method}: see the header `Allow`", uri.path());
    json::refuse(body, Problem::malformed(StatusCode::METHOD_NOT_ALLOWED, detail)).await
}

async fn unknown_path(body: Body) -> Response {
    let detail = "there is no such path: /openapi.json lists them";
    json::refuse(body, Problem::malformed(StatusCode::NOT_FOUND, detail)).await
}
