//! What each request passes before its work: its origin, its credentials, and the limits.

use std::sync::Arc;

use axum::{
    Extension,
    body::Body,
    extract::{self, Request},
    http::request::Parts,
    middleware::Next,
    response::{IntoResponse, Response},
};
use http_body_util::BodyExt;

use super::{
    caller::{Admitted, Caller},
    report::Report,
};
use crate::{
    access::Credentials,
    net::Peer,
    protocol::{Kind, Problem},
    state::State,
};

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

pub(super) async fn admit(
    extract::State(state): extract::State<Arc<State>>,
    Extension(peer): Extension<Arc<Peer>>,
    request: Request,
    next: Next,
) -> Response {
    let (mut head, body) = request.into_parts();
    let report = Arc::new(Report::new(head.uri.path(), peer.socket));
    let mut reporting = Reporting { report: Arc::clone(&report), outcome: "gone" };
    let response = match caller(state, &peer, &head, report) {
        Ok(caller) => {
            head.extensions.insert(caller.clone());
            let response = next.run(Request::from_parts(head, body)).await;
            response.map(|body| counted_until_sent(body, caller))
        }
        Err(problem) => problem.into_response(),
    };
    reporting.outcome = response.extensions().get::<Kind>().map_or("ok", |kind| kind.describe().0);
    response
}

fn caller(
    state: Arc<State>,
    peer: &Arc<Peer>,
    head: &Parts,
    report: Arc<Report>,
) -> Result<Caller, Problem> {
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
    Ok(Admitted { state, client, credentials, address, usage, report, _counted: counted }.into())
}

/// A request is open until its whole answer is sent.
fn counted_until_sent(body: Body, caller: Caller) -> Body {
    // Unlike a map of the frames, this keeps the body's length known.
    Body::new(body.map_err(move |error| {
        let _held: &Caller = &caller;
        error
    }))
}
