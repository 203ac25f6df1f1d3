//! One connection to one member: how it is opened, its calls, and when the member counts as silent.
//!
//! A single late reply may only be slow, so silence is measured over all calls, including cancelled ones. HTTP/2 pings
//! would be too slow: etcd permits one every 5 s.

use std::{
    future::Future,
    io,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll},
    time::Duration,
};

use hyper::{
    body::Incoming,
    client::conn::http2::{self, SendRequest},
};
use hyper_util::rt::TokioExecutor;
use rustls::{ClientConfig, RootCertStore, pki_types::ServerName};
use tokio::{
    net::TcpStream,
    sync::mpsc::{self, UnboundedReceiver},
};
use tokio_rustls::TlsConnector;
use tokio_util::sync::CancellationToken;
use tonic::{
    Request, Streaming,
    body::Body,
    client::Grpc,
    codegen::{
        Service,
        http::{self, Uri, uri::PathAndQuery},
        tokio_stream::wrappers::UnboundedReceiverStream,
    },
    metadata::{Ascii, MetadataValue},
};
use tonic_prost::ProstCodec;

use super::{
    config::Config,
    error::{CallError, EtcdError, NotSent},
    wire::{AuthenticateRequest, Call, WatchRequest, WatchResponse},
};
use crate::{
    clock::{self, Instant},
    net::{
        dial, tls,
        url::{Address, Login},
    },
    runtime::mutex::Mutex,
};

/// The longest answer, in bytes. It is more than etcd's recommended request limit, and than a queue of 50,000 waiters.
pub(super) const ANSWER_MAX: usize = 16 << 20;

/// How many cancelled calls are remembered, so that their late answers are no protocol error.
const CANCELLED_MAX: usize = 10_000;

/// Opens connections to members, with or without TLS.
pub(super) struct Dial {
    streams: dial::Dial,
    login: Option<Login>,
    limit: Duration,
}

impl Dial {
    pub(super) fn new(config: &Config) -> Result<Self, EtcdError> {
        let connector = |it| tls::connector(it, tls::ring(), Some("h2"), EtcdError::Tls);
        let tls = config.tls.as_ref().map(connector).transpose()?;
        let streams = dial::Dial { tcp: dial::tcp_connector(config.call_limit), tunnel: None, tls };
        Ok(Self { streams, login: config.login.clone(), limit: config.call_limit })
    }

    /// Connects and logs in. The caller sets the time limit.
    pub(super) async fn connect(&self, member: &Address) -> Result<Connection, EtcdError> {
        let scheme = if self.streams.tls.is_some() { "https" } else { "http" };
        let wrong = |error| EtcdError::Dial { endpoint: member.to_string(), error };
        let uri: Uri = format!("{scheme}://{member}").parse().map_err(|e| wrong(Box::from(e)))?;
        let made = self.open(uri).await.map_err(wrong)?;
        let Some(Login { user, password }) = self.login.clone() else { return Ok(made) };
        let login = AuthenticateRequest { name: user.unwrap_or_default(), password };
        let token = made.ask(login).await?.token.parse();
        Ok(made.with_token(token.map_err(|_| CallError::Answer("a token".into()))?))
    }

    /// Whether the member uses TLS although we do not.
    pub(super) async fn uses_tls(&self, member: &Address) -> bool {
        if self.streams.tls.is_some() {
            return false;
        }
        let answered = clock::within(self.limit, probe_tls(member));
        answered.await.is_ok_and(|answered| answered.unwrap_or(false))
    }

    async fn open(&self, uri: Uri) -> Result<Connection, Box<dyn std::error::Error + Send + Sync>> {
        let stream = self.streams.clone().call(uri.clone()).await?;
        let mut builder = http2::Builder::new(TokioExecutor::new());
        builder.max_concurrent_reset_streams(CANCELLED_MAX).max_local_error_reset_streams(None);
        let (sender, driver) = builder.handshake::<_, Body>(stream).await?;
        let ended = CancellationToken::new();
        let (end, given_up) = (ended.clone().drop_guard(), ended.clone());
        // The guard `end` also reports the end of the connection if the runtime drops this task.
        tokio::spawn(async move {
            tokio::select! {
                // The pending calls get the error.
                _ = driver => {}
                () = given_up.cancelled() => {}
            }
            drop(end);
        });
        Ok(Connection::new(sender, uri, self.limit, ended))
    }
}

/// Whether the member answers a TLS handshake. No certificate is trusted, so no data is sent.
async fn probe_tls(member: &Address) -> Result<bool, Box<dyn std::error::Error + Send + Sync>> {
    let trusts_nobody = ClientConfig::builder_with_provider(Arc::new(tls::ring()))
        .with_safe_default_protocol_versions()?
        .with_root_certificates(RootCertStore::empty());
    let tls = TlsConnector::from(Arc::new(trusts_nobody.with_no_client_auth()));
    let stream = TcpStream::connect((member.host.as_str(), member.port)).await?;
    let answered = tls.connect(ServerName::try_from(member.host.clone())?, stream).await;
    let inner = answered.as_ref().err().and_then(io::Error::get_ref);
    let wrong = inner.and_then(|error| error.downcast_ref::<rustls::Error>());
    Ok(matches!(
        wrong,
        Some(rustls::Error::InvalidCertificate(_) | rustls::Error::AlertReceived(_))
    ))
}

/// An HTTP/2 connection. It carries concurrent calls, and all watches in one stream.
pub(super) struct Connection {
    calls: Grpc<Sender>,
    /// The authentication token, if the cluster requires a login.
    token: Option<MetadataValue<Ascii>>,
    silence: Silence,
    /// How long the member may leave all calls unanswered.
    limit: Duration,
    is_retired: AtomicBool,
    ended: CancellationToken,
}

impl Connection {
    /// `ended` is cancelled when the connection ends.
    fn new(
        sender: SendRequest<Body>,
        origin: Uri,
        limit: Duration,
        ended: CancellationToken,
    ) -> Self {
        Self {
            calls: Grpc::with_origin(Sender(sender), origin),
            token: None,
            silence: Silence::default(),
            limit,
            is_retired: AtomicBool::new(false),
            ended,
        }
    }

    fn with_token(self, token: MetadataValue<Ascii>) -> Self {
        Self { token: Some(token), ..self }
    }

    /// Makes a call. Fails if the member is silent for too long or the connection ends.
    pub(super) async fn ask<Q: Call>(&self, question: Q) -> Result<Q::Answer, EtcdError> {
        self.ask_up_to(ANSWER_MAX, question).await
    }

    /// As [`Self::ask`], with a limit on the size of the answer.
    pub(super) async fn ask_up_to<Q: Call>(
        &self,
        bytes: usize,
        question: Q,
    ) -> Result<Q::Answer, EtcdError> {
        let path = PathAndQuery::from_static(Q::PATH);
        let mut calls = self.calls.clone().max_decoding_message_size(bytes);
        let codec = ProstCodec::<Q, Q::Answer>::default();
        let waiting = self.silence.begins();
        tokio::select! {
            biased;
            answer = calls.unary(self.request(question), path, codec) => {
                waiting.answered();
                Ok(answer?.into_inner())
            }
            () = self.ended() => Err(CallError::NoAnswer(self.limit).into()),
            () = self.silent() => {
                self.end();
                Err(CallError::NoAnswer(self.limit).into())
            }
        }
    }

    /// Makes a call on a stream that stays open until the answer comes. A slow answer does not count as silence.
    pub(super) async fn ask_streaming<Q: Call>(&self, question: Q) -> Result<Q::Answer, EtcdError> {
        let (mut calls, path) = (self.calls.clone(), PathAndQuery::from_static(Q::PATH));
        let (open, questions) = mpsc::unbounded_channel();
        // Cannot fail: the receiver is here.
        drop(open.send(question));
        let request = self.request(UnboundedReceiverStream::new(questions));
        let work = async {
            let codec = ProstCodec::<Q, Q::Answer>::default();
            let mut answers = calls.streaming(request, path, codec).await?.into_inner();
            let answer = answers.message().await?.ok_or(CallError::Answer("none".into()))?;
            drop(open);
            // Wait for the stream's end. Otherwise `etcd grpc-proxy` confuses the next stream with this one, and delays
            // it.
            drop(answers.message().await);
            Ok(answer)
        };
        tokio::select! {
            answer = work => answer,
            () = self.ended() => Err(CallError::NoAnswer(self.limit).into()),
        }
    }

    /// Opens the stream of watches. The first answer follows the first request.
    pub(super) async fn watch(
        &self,
        requests: UnboundedReceiver<WatchRequest>,
    ) -> Result<Streaming<WatchResponse>, EtcdError> {
        let (mut calls, path) = (self.calls.clone(), PathAndQuery::from_static(WatchRequest::PATH));
        let requests = self.request(UnboundedReceiverStream::new(requests));
        Ok(calls.streaming(requests, path, ProstCodec::default()).await?.into_inner())
    }

    /// A member without a leader must fail instead of answering from stale data.
    fn request<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        let metadata = request.metadata_mut();
        metadata.insert("hasleader", MetadataValue::from_static("true"));
        if let Some(token) = &self.token {
            metadata.insert("token", token.clone());
        }
        request
    }

    async fn silent(&self) {
        loop {
            let left = self.limit.saturating_sub(self.silence.length());
            // Sleep even if no time is left, to read the answers that came while this process was paused.
            clock::sleep(left.max(self.limit / 10)).await;
            if left.is_zero() && self.silence.length() >= self.limit {
                return;
            }
        }
    }

    /// New calls take another connection. Calls in flight continue.
    pub(super) fn retire(&self) {
        self.is_retired.store(true, Ordering::Release);
    }

    /// Calls in flight end too, with an unknown outcome.
    pub(super) fn end(&self) {
        self.ended.cancel();
    }

    pub(super) async fn ended(&self) {
        self.ended.cancelled().await;
    }

    pub(super) fn is_usable(&self) -> bool {
        !self.is_retired.load(Ordering::Acquire) && !self.ended.is_cancelled()
    }
}

/// Tells requests that have not left from those that may have arrived.
#[derive(Clone)]
struct Sender(SendRequest<Body>);

impl Service<http::Request<Body>> for Sender {
    type Response = http::Response<Incoming>;
    type Error = Box<dyn std::error::Error + Send + Sync>;
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, Self::Error>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        let answer = self.0.try_send_request(request);
        Box::pin(async move {
            answer.await.map_err(|error| match error.message() {
                Some(_) => NotSent.into(),
                None => error.into_error().into(),
            })
        })
    }
}

/// For how long a member has left all calls unanswered. A slow member is not silent, nor is an idle one. A cancelled
/// call counts with the time that it waited.
#[derive(Debug)]
struct Silence(Mutex<Unanswered>);

#[derive(Debug)]
struct Unanswered {
    calls: usize,
    /// Since when the pending calls have had no answer.
    since: Instant,
    /// How long earlier calls have waited.
    before: Duration,
}

impl Default for Silence {
    fn default() -> Self {
        let since = Instant::from_nanos(0);
        Self(Mutex::new(Unanswered { calls: 0, since, before: Duration::ZERO }))
    }
}

impl Silence {
    /// Counts a call until the guard is dropped.
    fn begins(&self) -> PendingCall<'_> {
        let mut unanswered = self.0.lock();
        if unanswered.calls == 0 {
            unanswered.since = Instant::now();
        }
        unanswered.calls += 1;
        PendingCall(self)
    }

    fn length(&self) -> Duration {
        let unanswered = self.0.lock();
        match unanswered.calls {
            0 => unanswered.before,
            _ => unanswered.before + Instant::now().since(unanswered.since),
        }
    }
}

/// A call that waits for its answer.
struct PendingCall<'a>(&'a Silence);

impl PendingCall<'_> {
    fn answered(self) {
        let mut unanswered = self.0.0.lock();
        (unanswered.since, unanswered.before) = (Instant::now(), Duration::ZERO);
    }
}

impl Drop for PendingCall<'_> {
    fn drop(&mut self) {
        let mut unanswered = self.0.0.lock();
        unanswered.calls -= 1;
        if unanswered.calls == 0 {
            let waited = Instant::now().since(unanswered.since);
            unanswered.before += waited;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[tokio::test(start_paused = true)]
    async fn silence_counts_only_while_a_call_waits() {
        let silence = Silence::default();
        for _ in 0..3 {
            let waiting = silence.begins();
            clock::sleep(SECOND).await;
            drop(waiting);
            clock::sleep(SECOND * 10).await;
        }
        assert_eq!(silence.length().as_secs(), 3);
    }

    #[tokio::test(start_paused = true)]
    async fn one_answer_ends_the_silence_for_all_calls() {
        let silence = Silence::default();
        let (first, _second) = (silence.begins(), silence.begins());
        clock::sleep(SECOND).await;
        first.answered();
        assert_eq!(silence.length(), Duration::ZERO);
        clock::sleep(SECOND * 2).await;
        assert_eq!(silence.length().as_secs(), 2);
    }
}
