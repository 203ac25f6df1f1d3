//! The paths of the server, and what each does.

mod acquire;
mod acquisition;
mod breaking;
mod caller;
mod door;
mod events;
mod hold;
mod inspect;
mod json;
mod lease;
#[cfg(test)]
mod openapi;
mod report;
mod status;

use std::sync::Arc;

use axum::{
    Router,
    http::{Method, StatusCode, Uri},
    middleware::{from_fn_with_state, map_response},
    routing::{get, post},
};

use crate::{page, protocol::Problem, state::State};

pub(crate) fn router(state: Arc<State>) -> Router {
    Router::new()
        .route("/v1/acquire", post(acquire::acquire))
        .route("/v1/hold", post(hold::hold))
        .route("/v1/renew", post(lease::renew))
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
        .route_layer(from_fn_with_state(Arc::clone(&state), door::admit))
        .route("/", get(page::page))
        .route("/openapi.json", get(status::openapi))
        .route("/healthz", get(status::healthz))
        .route("/readyz", get(status::readyz))
        .method_not_allowed_fallback(wrong_method)
        .fallback(unknown_path)
        .layer(map_response(json::mark_private))
        .with_state(state)
}

async fn wrong_method(method: Method, uri: Uri) -> Problem {
    let detail = format!("{} does not take {method}: see the header `Allow`", uri.path());
    Problem::malformed(StatusCode::METHOD_NOT_ALLOWED, detail)
}

async fn unknown_path() -> Problem {
    Problem::malformed(StatusCode::NOT_FOUND, "there is no such path: /openapi.json lists them")
}
