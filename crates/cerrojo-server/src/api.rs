//! The paths of the server, and the checks that each request passes first.
//!
//! `listener.rs` accepts the connection, and calls [`Api::answer`] for each request. That checks the origin, the credentials and
//! the limits, routes the request to a handler in `api/`, and writes the log line. The handler calls the store. Each change runs
//! to its end in a task of its own: a release on etcd has two steps, and a client that goes must not stop it between them.

mod acquire;
mod breaking;
mod caller;
mod events;
mod hold;
mod inspect;
mod jobs;
mod json;
mod lease;
mod once;
#[cfg(test)]
mod openapi;

use std::sync::Arc;

use axum::{
    Router,
    body::Body,
    extract::Request,
    http::{
        HeaderValue, Method, StatusCode, Uri, Version,
        header::{CACHE_CONTROL, HOST, X_CONTENT_TYPE_OPTIONS},
        request::Parts,
        uri::Authority,
    },
    response::{IntoResponse, Response},
    routing::{get, post},
};
use futures_util::future::BoxFuture;
use http_body_util::BodyExt;
use tower_service::Service;

use self::caller::{Admitted, Caller, NOT_YET, Report};
use crate::{
    access::Credentials,
    page,
    peer::Peer,
    protocol::{Kind, Problem, RefusedByStore},
    state::State,
};

pub(crate) const HEAD_BYTES_MAX: u16 = 32 * 1024;

/// A handler that takes a `Caller` runs only for a path that [`Report::new`] knows, and after [`Api::admit`].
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
        .route("/v1/once", post(once::once))
        .route("/v1/start", post(jobs::start))
        .route("/v1/finish", post(jobs::finish))
        .route("/v1/job", get(jobs::job))
        .route("/v1/jobs", get(jobs::jobs))
        .route("/v1/forget", post(jobs::forget))
        .route("/v1/break", post(breaking::break_lock))
        .route("/v1/prune", post(breaking::prune))
        .route("/v1/info", get(inspect::info))
        .route("/metrics", get(inspect::metrics))
        .route("/", get(page::page))
        .route("/openapi.json", get(inspect::openapi))
        .route("/healthz", get(inspect::healthz))
        .route("/readyz", get(inspect::readyz))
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

/// Answers the requests of all connections.
#[derive(Debug)]
pub(crate) struct Api {
    pub(crate) state: Arc<State>,
    router: Router,
}

/// Reports the request when it is dropped, which happens early if the client goes.
struct Reporting {
    report: Arc<Report>,
    outcome: &'static str,
}

impl Drop for Reporting {
    fn drop(&mut self) {
        self.report.answered(self.outcome);
    }
}

impl Api {
    pub(crate) fn new(state: Arc<State>) -> Self {
        Self { router: router(Arc::clone(&state)), state }
    }

    /// Not async: the future of a request that waits must not keep the request.
    pub(crate) fn answer(
        &self,
        peer: &Arc<Peer>,
        request: Request,
    ) -> impl Future<Output = Response> + Send + use<> {
        let (mut head, body) = request.into_parts();
        let report = Report::new(head.uri.path(), peer.socket).map(Arc::new);
        let reporting = report.clone().map(|report| Reporting { report, outcome: "gone" });
        let (caller, response): (_, BoxFuture<'static, _>) =
            match report.map(|report| self.admit(peer, &head, report)).transpose() {
                Ok(caller) => {
                    head.extensions.insert(caller.clone());
                    let routed = self.router.clone().call(Request::from_parts(head, body));
                    (caller, Box::pin(async { routed.await.into_response() }))
                }
                Err(problem) => (None, Box::pin(json::refuse(body, problem))),
            };
        async move {
            let later = json::real_answer(response.await);
            let response = later.await;
            Box::pin(finish(response, caller, reporting)).await
        }
    }

    fn admit(
        &self,
        peer: &Arc<Peer>,
        head: &Parts,
        report: Arc<Report>,
    ) -> Result<Caller, Problem> {
        let state = Arc::clone(&self.state);
        check_head(head)?;
        state.access.check_origin(head)?;
        let (certificate, address) = (Arc::clone(&peer.certificate), Arc::clone(&peer.address));
        let credentials = Credentials::of(&head.headers, certificate, Arc::clone(&address));
        let client = state.access.client(&credentials)?;
        report.set_client(&client.name);
        let open = peer.open_request();
        if state.stopping.is_cancelled() {
            return Err(Problem::stopping());
        }
        let usage = state.limiter.usage(&client.name);
        let counted = (open, state.limiter.request(&usage, report.purpose())?);
        let may_last = !peer.is_of_reserve;
        Ok(Admitted {
            state,
            client,
            credentials,
            address,
            usage,
            report,
            may_last,
            _counted: counted,
        }
        .into())
    }
}

async fn finish(
    mut response: Response,
    caller: Option<Caller>,
    reporting: Option<Reporting>,
) -> Response {
    if let Some(caller) = caller {
        if response.extensions().get::<RefusedByStore>().is_some()
            && !Box::pin(caller.state.store.check()).await
        {
            let detail = "the store refuses this server: see the server's log";
            response = Problem::new(Kind::Unavailable, detail).into_response();
        }
        response = response.map(|body| counted_until_sent(body, caller));
    }
    if let Some(mut reporting) = reporting {
        let kind = response.extensions().get::<Kind>();
        let success = if response.status() == StatusCode::ACCEPTED {
            NOT_YET
        } else {
            reporting.report.success()
        };
        reporting.outcome = kind.map_or(success, |kind| kind.describe().0);
    }
    // No cache may keep an owner id, and no browser may take a user's text for HTML.
    let headers = response.headers_mut();
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    headers.insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    response
}

/// A request is open until its whole answer is sent.
fn counted_until_sent(body: Body, caller: Caller) -> Body {
    // Unlike a map of the frames, this keeps the body's length known.
    Body::new(body.map_err(move |error| {
        let _held: &Caller = &caller;
        error
    }))
}

/// Checks what the head of every request must have, beyond what hyper checks.
fn check_head(head: &Parts) -> Result<(), Problem> {
    // hyper may read a little more than its limit at once.
    let headers = head.headers.iter().map(|(name, value)| name.as_str().len() + value.len());
    let target = head.uri.path_and_query().map_or(0, |target| target.as_str().len());
    if target + headers.sum::<usize>() > HEAD_BYTES_MAX.into() {
        let detail = format!("the target and the headers have at most {HEAD_BYTES_MAX} bytes");
        return Err(Problem::malformed(StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE, detail));
    }
    if !has_host(head) {
        let detail = "a request needs one header `Host`, with a host and perhaps a port";
        return Err(Problem::malformed(StatusCode::BAD_REQUEST, detail));
    }
    Ok(())
}

/// Whether the header `Host` is as RFC 9112 demands in section 3.2.
fn has_host(head: &Parts) -> bool {
    let mut hosts = head.headers.get_all(HOST).iter().map(|host| host.as_bytes());
    match (hosts.next(), hosts.next()) {
        (None, _) => head.version != Version::HTTP_11,
        (Some(host), None) => {
            host.is_empty() || !host.contains(&b'@') && Authority::try_from(host).is_ok()
        }
        (Some(_), Some(_)) => false,
    }
}
