//! One connection to one member: calls, and how it ends.

use std::{
    future::Future,
    pin::Pin,
    sync::atomic::{AtomicBool, Ordering},
    task::{Context, Poll},
    time::Duration,
};

use hyper::{body::Incoming, client::conn::http2::SendRequest};
use tokio::sync::mpsc::{self, UnboundedReceiver};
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
    error::{CallError, EtcdError, NotSent},
    silence::Silence,
    wire::{Call, WatchRequest, WatchResponse},
};
use crate::clock;

/// The longest answer, in bytes. It is more than etcd's recommended request limit, and than a queue of 50,000 waiters.
pub(super) const ANSWER_MAX: usize = 16 << 20;

/// Calls go over it at the same time, and any number of watches in one stream.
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
    pub(super) fn new(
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

    pub(super) fn with_token(self, token: MetadataValue<Ascii>) -> Self {
        Self { token: Some(token), ..self }
    }

    /// Makes a call. Fails if the member is silent for too long or the connection ends.
    pub(super) async fn ask<Q: Call>(&self, question: Q) -> Result<Q::Answer, EtcdError> {
        self.ask_up_to(ANSWER_MAX, question).await
    }

    /// The same, with a limit on the size of the answer.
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

    /// The same on a stream that stays open until the answer comes. A slow answer does not count as silence.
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
