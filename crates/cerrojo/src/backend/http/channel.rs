//! The connections to the servers: which server is asked next, and what its latest answers have shown.

use std::{sync::Arc, time::Duration};

use http_body_util::{BodyExt, Full, Limited};
use hyper::{
    Method, Request, StatusCode,
    body::Bytes,
    header::{AUTHORIZATION, CONTENT_TYPE, HeaderValue},
};
use hyper_util::{client::legacy::Client, rt::TokioTimer};
use serde_json::Value;

use super::{
    config::{Bearer, Config},
    error::{Failed, HttpError},
};
use crate::{
    clock::Instant,
    net::{
        dial::{ConfinedExecutor, Dial, tcp_connector},
        tls,
    },
    runtime::mutex::Mutex,
};

/// The largest answer that is read. A page of 1,000 locks fits, with the longest texts and 10,000 holders of the last lock.
const ANSWER_BYTES_MAX: usize = 64 << 20;
/// While requests are open, a silent connection is checked this often.
const PING_INTERVAL: Duration = Duration::from_secs(2);
/// How long an unused connection is kept. The server waits longer, so no request is sent on a connection that it is closing.
const IDLE_MAX: Duration = Duration::from_secs(50);
/// How many unused HTTP/1.1 connections are kept.
const IDLE_CONNECTIONS_MAX: usize = 16;
/// How many cancelled requests are remembered, so that their late answers are no protocol error.
const CANCELLED_MAX: usize = 10_000;
/// For how long the slowest answer counts, although later ones are quicker.
const SLOW_FOR: Duration = Duration::from_secs(5);
/// For how long a server that was silent is expected behind the same address.
const SILENT_FOR: Duration = Duration::from_secs(30);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Version {
    Http2,
    /// For proxies without HTTP/2. Each open request needs a connection.
    Http1,
}

/// A request. It is a `POST` if it has a body.
#[derive(Debug)]
pub(super) struct Call {
    /// The path after `/v1/`, with the query.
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

/// The connections to one server, with the credentials as they were when the channel was made.
pub(super) struct Channel {
    /// The position of this channel's server in the URL.
    index: usize,
    pub(super) server: String,
    client: Client<Dial, Full<Bytes>>,
    authorization: Option<HeaderValue>,
}

impl Channel {
    /// Reads the files of `config`, and connects to nothing yet.
    fn new(
        config: &Config,
        (index, server): (usize, &str),
        version: Version,
    ) -> Result<Self, HttpError> {
        let alpn = Some(if version == Version::Http2 { "h2" } else { "http/1.1" });
        let connector = |it| tls::connector(it, tls::ring(), alpn, HttpError::Tls);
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

/// The current channel, and how the servers have answered lately.
pub(super) struct Servers {
    version: Version,
    state: Mutex<State>,
}

struct State {
    /// The index of the current server.
    current: usize,
    channel: Option<Arc<Channel>>,
    /// By how much the slowest answer was late, and from when the next one replaces it.
    slowest: (Duration, Instant),
    heard_at: Instant,
    is_wary_until: Instant,
}

impl Servers {
    pub(super) fn new(version: Version) -> Self {
        let now = Instant::now();
        let state = State {
            current: 0,
            channel: None,
            slowest: (Duration::ZERO, now),
            heard_at: now,
            is_wary_until: now,
        };
        Self { version, state: Mutex::new(state) }
    }

    /// A copy that starts at the current server, and has no connection yet.
    pub(super) fn anew(&self) -> Self {
        let servers = Self::new(self.version);
        servers.state.lock().current = self.state.lock().current;
        servers
    }

    pub(super) fn channel(&self, config: &Config) -> Result<Arc<Channel>, Failed> {
        let mut state = self.state.lock();
        if let Some(channel) = &state.channel {
            return Ok(Arc::clone(channel));
        }
        let index = state.current % config.servers.len();
        let server = config.servers.get(index).cloned().unwrap_or_default();
        match Channel::new(config, (index, &server), self.version) {
            Ok(channel) => Ok(Arc::clone(state.channel.insert(Arc::new(channel)))),
            Err(error) => Err(Failed::at(&server, error)),
        }
    }

    /// The next request goes to the next server, or on a new connection to the only one. Open requests go on.
    pub(super) fn give_up(&self, channel: &Arc<Channel>) {
        let mut state = self.state.lock();
        if state.channel.take_if(|current| Arc::ptr_eq(current, channel)).is_some() {
            state.current = channel.index + 1;
        }
    }

    /// The next request goes on this channel.
    pub(super) fn prefer(&self, channel: &Arc<Channel>) {
        let mut state = self.state.lock();
        (state.current, state.channel) = (channel.index, Some(Arc::clone(channel)));
    }

    pub(super) fn note_heard(&self) {
        self.state.lock().heard_at = Instant::now();
    }

    /// When a server last showed that it works on requests.
    pub(super) fn heard_at(&self) -> Instant {
        self.state.lock().heard_at
    }

    /// Records an answer that came so long after it was due.
    pub(super) fn note_delay(&self, late_by: Duration) {
        let (mut state, now) = (self.state.lock(), Instant::now());
        if late_by >= state.slowest.0 || now >= state.slowest.1 {
            state.slowest = (late_by, now + SLOW_FOR);
        }
    }

    /// By how much a healthy server may be late at present. Copies of requests would only add to the load of a slow one.
    pub(super) fn usual_delay(&self) -> Duration {
        self.state.lock().slowest.0 * 2
    }

    /// Records that a copy was answered while an earlier request was not.
    pub(super) fn note_silence(&self) {
        self.state.lock().is_wary_until = Instant::now() + SILENT_FOR;
    }

    /// Whether a balancer may still have a frozen server behind it.
    pub(super) fn is_wary(&self) -> bool {
        Instant::now() < self.state.lock().is_wary_until
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clock;

    /// A holder renews less often than the slowest answer is kept.
    #[tokio::test(start_paused = true)]
    async fn a_slow_answer_counts_until_a_later_one_is_quick() {
        let (servers, second) = (Servers::new(Version::Http1), Duration::from_secs(1));
        servers.note_delay(second);
        servers.note_delay(Duration::ZERO);
        clock::sleep(SLOW_FOR * 2).await;
        assert_eq!(servers.usual_delay(), second * 2);
        servers.note_delay(Duration::ZERO);
        assert_eq!(servers.usual_delay(), Duration::ZERO);
    }
}
