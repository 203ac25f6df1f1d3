//! Reads the fields of a request, and writes its answer: at once, later, or as a stream.

use std::{sync::Arc, time::Duration};

use axum::{
    body::{Body, Bytes, HttpBody},
    extract::{FromRequest, FromRequestParts, Request},
    http::{StatusCode, header::CONTENT_TYPE, request::Parts},
    response::{IntoResponse, Response},
};
use cerrojo::clock;
use futures_util::future::BoxFuture;
use http_body_util::{BodyExt, LengthLimitError, Limited};
use serde::{Serialize, de::DeserializeOwned};

use crate::{mutex::Mutex, protocol::Problem, state::State};

const BODY_BYTES_MAX: usize = 16 * 1024;
/// How long a refusal waits for the rest of its request.
const DISCARD_LIMIT: Duration = Duration::from_secs(1);

/// A JSON object, whatever the `Content-Type` is. An empty body has no fields.
pub(super) struct Json<T>(pub(super) T);

pub(super) struct Query<T>(pub(super) T);

fn malformed(detail: String) -> Problem {
    Problem::malformed(StatusCode::BAD_REQUEST, detail)
}

impl<T: DeserializeOwned> FromRequest<Arc<State>> for Json<T> {
    type Rejection = Problem;

    async fn from_request(request: Request, state: &Arc<State>) -> Result<Self, Problem> {
        let body = read_body(request, state).await?;
        let body = match body.strip_prefix("\u{feff}".as_bytes()).unwrap_or(&body).trim_ascii() {
            [] => b"{}",
            body @ [b'{', ..] => body,
            _ => {
                let example = r#"{"name": "report"}"#;
                return Err(malformed(format!("the body must be a JSON object, like {example}")));
            }
        };
        let mut reader = serde_json::Deserializer::from_slice(body);
        let fields = serde_path_to_error::deserialize(&mut reader);
        let fields = fields.map_err(|error| malformed(format!("the body is wrong: {error}")))?;
        reader.end().map_err(|error| malformed(format!("the body is wrong: {error}")))?;
        Ok(Self(fields))
    }
}

async fn read_body(request: Request, state: &State) -> Result<Bytes, Problem> {
    if request.uri().query().is_some_and(|query| !query.is_empty()) {
        return Err(malformed("a POST has its fields in a JSON body, not in a query".to_owned()));
    }
    let too_large = || {
        let detail = format!("a body has at most {BODY_BYTES_MAX} bytes");
        Problem::malformed(StatusCode::PAYLOAD_TOO_LARGE, detail)
    };
    if usize::try_from(request.body().size_hint().lower()).unwrap_or(usize::MAX) > BODY_BYTES_MAX {
        return Err(too_large());
    }
    let limit = state.limiter.limits.request_time;
    let body = Limited::new(request.into_body(), BODY_BYTES_MAX).collect();
    match state.stopping.run_until_cancelled(clock::within(limit, body)).await {
        Some(Ok(Ok(body))) => Ok(body.to_bytes()),
        Some(Ok(Err(error))) if error.is::<LengthLimitError>() => Err(too_large()),
        Some(Ok(Err(error))) => Err(malformed(format!("cannot read the body: {error}"))),
        Some(Err(_)) => Err(Problem::malformed(
            StatusCode::REQUEST_TIMEOUT,
            format!("the body did not come within {limit:?}"),
        )),
        None => Err(Problem::stopping()),
    }
}

impl<T: DeserializeOwned, S: Sync> FromRequestParts<S> for Query<T> {
    type Rejection = Problem;

    async fn from_request_parts(head: &mut Parts, _: &S) -> Result<Self, Problem> {
        let query = head.uri.query().unwrap_or_default();
        if percent_encoding::percent_decode_str(query).decode_utf8().is_err() {
            return Err(malformed(
                "the query is wrong: it must be percent-encoded UTF-8".to_owned(),
            ));
        }
        let pairs = form_urlencoded::parse(query.as_bytes());
        let fields = serde_path_to_error::deserialize(serde_urlencoded::Deserializer::new(pairs));
        fields.map(Self).map_err(|error| malformed(format!("the query is wrong: {error}")))
    }
}

/// Refuses a request after reading its body. Over HTTP/2 an unread body resets the stream, and some clients then lose the answer.
pub(super) async fn refuse(body: Body, problem: Problem) -> Response {
    let mut body = Limited::new(body, BODY_BYTES_MAX);
    let discard = async { while let Some(Ok(_)) = body.frame().await {} };
    let _ = clock::within(DISCARD_LIMIT, discard).await;
    problem.into_response()
}

/// One line of JSON.
pub(super) fn line(fields: &impl Serialize) -> String {
    serde_json::to_string(fields).unwrap_or_default() + "\n"
}

impl<T: Serialize> IntoResponse for Json<T> {
    fn into_response(self) -> Response {
        ([(CONTENT_TYPE, "application/json")], line(&self.0)).into_response()
    }
}

/// An answer that stays open. The second header tells nginx not to buffer it.
pub(super) fn stream(content_type: &'static str, body: Body) -> Response {
    ([(CONTENT_TYPE.as_str(), content_type), ("x-accel-buffering", "no")], body).into_response()
}

/// An answer that may take hours. The handler returns it at once: the router's futures would add a quarter to a waiter's memory.
#[derive(Clone)]
pub(super) struct Later(Arc<Mutex<Option<BoxFuture<'static, Response>>>>);

impl Later {
    pub(super) fn new(answer: impl Future<Output: IntoResponse> + Send + 'static) -> Self {
        Self(Arc::new(Mutex::new(Some(Box::pin(async { answer.await.into_response() })))))
    }
}

impl IntoResponse for Later {
    fn into_response(self) -> Response {
        let mut response = Response::default();
        response.extensions_mut().insert(self);
        response
    }
}

/// The answer that a [`Later`] in `response` stands for, or else `response` itself.
pub(super) fn real_answer(response: Response) -> BoxFuture<'static, Response> {
    let later = response.extensions().get().and_then(|Later(later)| later.lock().take());
    later.unwrap_or_else(|| Box::pin(std::future::ready(response)))
}
