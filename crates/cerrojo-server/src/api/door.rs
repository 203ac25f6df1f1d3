//! What each request passes before its work: its origin, its credentials, and the limits.

use std::sync::Arc;

use axum::{
    Router,
    body::Body,
    extract::Request,
    http::{
        HeaderValue, StatusCode,
        header::{CACHE_CONTROL, X_CONTENT_TYPE_OPTIONS},
        request::Parts,
    },
    response::{IntoResponse, Response},
};
use futures_util::future::BoxFuture;
use http_body_util::BodyExt;
use tower_service::Service;

use super::{
    caller::{Admitted, Caller},
    json, later,
    report::{NOT_YET, Report},
};
use crate::{
    access::Credentials,
    peer::Peer,
    protocol::{Kind, Problem, RefusedByStore},
    state::State,
};

/// Answers the requests of all connections.
#[derive(Debug)]
pub(crate) struct Door {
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

impl Door {
    pub(crate) fn new(state: Arc<State>) -> Self {
        Self { router: super::router(Arc::clone(&state)), state }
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
            let later = later::of(response.await);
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
        super::head::check(head)?;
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
