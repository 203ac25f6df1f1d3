//! The connections to one server, with the credentials as they were when it was made.

use std::time::Duration;

use http_body_util::{BodyExt, Full, Limited};
use hyper::{
    Method, Request, StatusCode,
    body::Bytes,
    header::{AUTHORIZATION, CONTENT_TYPE, HeaderValue},
};
use hyper_util::{client::legacy::Client, rt::TokioTimer};
use rustls::crypto::ring;
use serde_json::Value;

use super::{
    config::{Bearer, Config},
    error::HttpError,
};
use crate::net::{
    dial::{ConfinedExecutor, Dial, tcp_connector},
    tls,
};

/// A page of 1,000 locks fits, with the longest texts and with 10,000 holders of the last one.
const ANSWER_BYTES_MAX: usize = 64 << 20;
/// While requests are open, a silent connection is checked this often.
const PING_INTERVAL: Duration = Duration::from_secs(2);
/// Less than the server waits, so that no request is sent on a connection that it is closing.
const IDLE_MAX: Duration = Duration::from_secs(50);
/// How many unused HTTP/1.1 connections are kept.
const IDLE_CONNECTIONS_MAX: usize = 16;
/// How many cancelled requests are remembered, so that their late answers are no protocol error.
const CANCELLED_MAX: usize = 10_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Version {
    Http2,
    /// For proxies without HTTP/2. Each open request needs a connection.
    Http1,
}

/// A request. It is a `POST` if it has a body.
#[derive(Debug)]
pub(super) struct Call {
    /// After `/v1/`, with the query.
    pub(super) path: String,
    pub(super) body: Option<Bytes>,
    /// For how long the server may be silent by design.
    pub(super) due_in: Duration,
}

impl Call {
    pub(super) fn get(path: &str) -> Self {
        Self { path: path.to_owned(), body: None, due_in: Duration::ZERO }
    }

    pub(super) fn post(path: &str, body: &Value) -> Self {
        Self { body: Some(body.to_string().into()), ..Self::get(path) }
    }
}

pub(super) struct Channel {
    /// Of its server in the list.
    pub(super) index: usize,
    pub(super) server: String,
    client: Client<Dial, Full<Bytes>>,
    authorization: Option<HeaderValue>,
}

impl Channel {
    /// Reads the files of `config`, and connects to nothing yet.
    pub(super) fn new(
        config: &Config,
        (index, server): (usize, &str),
        version: Version,
    ) -> Result<Self, HttpError> {
        let alpn = Some(if version == Version::Http2 { "h2" } else { "http/1.1" });
        let connector = |it| tls::connector(it, ring::default_provider(), alpn, HttpError::Tls);
        let tls = config.tls.as_ref().map(connector).transpose()?;
        let client = Client::builder(ConfinedExecutor)
            .timer(TokioTimer::new())
            .pool_idle_timeout(IDLE_MAX)
            .pool_max_idle_per_host(IDLE_CONNECTIONS_MAX)
            .http2_only(version == Version::Http2)
            .http2_keep_alive_interval(PING_INTERVAL)
            .http2_keep_alive_timeout(config.call_limit)
            .http2_max_concurrent_reset_streams(CANCELLED_MAX)
            .build(Dial { tcp: tcp_connector(config.call_limit), tunnel: None, tls });
        let authorization = config.bearer.as_ref().map(Bearer::header).transpose()?;
        Ok(Self { index, server: server.to_owned(), client, authorization })
    }

    /// The caller sets the time limit.
    pub(super) async fn send(&self, call: &Call) -> Result<(StatusCode, Bytes), HttpError> {
        let answer = self.client.request(self.request(call)?).await;
        let (head, body) = answer.map_err(HttpError::of_request)?.into_parts();
        let body = Limited::new(body, ANSWER_BYTES_MAX).collect().await;
        Ok((head.status, body.map_err(HttpError::Broken)?.to_bytes()))
    }

    fn request(&self, call: &Call) -> Result<Request<Full<Bytes>>, HttpError> {
        let mut request = Request::builder().uri(format!("{}/v1/{}", self.server, call.path));
        if call.body.is_some() {
            request = request.method(Method::POST).header(CONTENT_TYPE, "application/json");
        }
        if let Some(authorization) = &self.authorization {
            request = request.header(AUTHORIZATION, authorization);
        }
        let body = Full::new(call.body.clone().unwrap_or_default());
        request.body(body).map_err(|error| HttpError::Config(error.to_string()))
    }
}
