//! One connection, from the TLS handshake to its end.

use std::{convert::Infallible, net::SocketAddr, pin::pin, sync::Arc, time::Duration};

use axum::body::Body;
use cerrojo::{Instant, clock};
use futures_util::{FutureExt, future::OptionFuture};
use hyper::{
    Request, Version,
    body::Incoming,
    header::{CONNECTION, HeaderValue},
    service::service_fn,
};
use hyper_util::{
    rt::{TokioExecutor, TokioIo},
    server::conn::auto::Builder,
};
use tokio::{net::TcpStream, sync::Notify};
use tokio_rustls::TlsAcceptor;

use super::socket::Stream;
use crate::{
    access::certificate,
    api::{Door, HEAD_BYTES_MAX},
    limits::{Counted, RESERVE},
    peer::Peer,
    state::State,
};

/// How much an HTTP/2 client may send before the server has read it.
const WINDOW_BYTES: u32 = 256 * 1024;
/// How long an unused connection gets to close in order.
const CLOSE_LIMIT: Duration = Duration::from_secs(1);

/// What all connections share.
pub(super) struct Http {
    door: Door,
    builder: Builder<TokioExecutor>,
}

impl Http {
    pub(super) fn new(door: Door) -> Self {
        // More than may be open: a renewal must not queue behind waiters, and a refusal is an answer.
        let streams = door.state.limiter.limits.requests_max.get().saturating_add(2 * RESERVE);
        let mut builder = Builder::new(TokioExecutor::new());
        builder.http1().max_buf_size(HEAD_BYTES_MAX.into()).header_read_timeout(None);
        builder
            .http2()
            .max_concurrent_streams(streams)
            .max_pending_accept_reset_streams(usize::try_from(streams).ok())
            .max_header_list_size(HEAD_BYTES_MAX.into())
            .initial_connection_window_size(WINDOW_BYTES)
            .initial_stream_window_size(WINDOW_BYTES / 4);
        Self { door, builder }
    }

    pub(super) fn state(&self) -> &State {
        &self.door.state
    }
}

pub(super) struct Connection {
    pub(super) http: Arc<Http>,
    pub(super) peer: SocketAddr,
    pub(super) is_of_reserve: bool,
    pub(super) _counted: Counted,
}

impl Connection {
    pub(super) async fn serve(self, stream: TcpStream, tls: Option<TlsAcceptor>) {
        let closes_at = Instant::now() + self.http.state().limiter.limits.request_time;
        // Boxed: a connection without TLS needs no memory for it.
        match tls {
            Some(tls) => Box::pin(self.serve_tls(stream, tls, closes_at)).await,
            None => self.serve_http(stream, self.peer(Vec::new(), closes_at)).await,
        }
    }

    async fn serve_tls(&self, stream: TcpStream, tls: TlsAcceptor, closes_at: Instant) {
        let handshake = clock::until(closes_at, tls.accept(stream));
        let stream = match self.http.state().stopping.run_until_cancelled(handshake).await {
            Some(Ok(Ok(stream))) => stream,
            Some(Ok(Err(error))) => {
                return tracing::debug!(peer = %self.peer, %error, "a TLS handshake failed");
            }
            _ => return,
        };
        let own = stream.get_ref().1.peer_certificates().and_then(<[_]>::first);
        let names = own.map(|own| certificate::names(own)).unwrap_or_default();
        self.serve_http(stream, self.peer(names, closes_at)).await;
    }

    fn peer(&self, certificate: Vec<String>, closes_at: Instant) -> Peer {
        Peer::new(self.peer, certificate, closes_at, self.is_of_reserve)
    }

    /// The stream is boxed so that the program has the code of HTTP once.
    fn serve_http(&self, stream: impl Stream + 'static, peer: Peer) -> impl Future<Output = ()> {
        self.serve_stream(Box::new(stream), Arc::new(peer))
    }

    async fn serve_stream(&self, stream: Box<dyn Stream>, peer: Arc<Peer>) {
        let Http { door, builder } = &*self.http;
        // A connection of the reserve is closed after one request: the next renewal needs its place.
        let is_used = self.is_of_reserve.then(|| Box::new(Notify::new()));
        let service = service_fn(|request: Request<Incoming>| {
            is_used.iter().for_each(|is_used| is_used.notify_one());
            // A quick answer is written before the shutdown below, and a proxy would use the connection again.
            let says_close = is_used.is_some() && request.version() < Version::HTTP_2;
            door.answer(&peer, request.map(Body::new)).map(move |mut response| {
                if says_close {
                    response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
                }
                Ok::<_, Infallible>(response)
            })
        });
        let mut connection = pin!(builder.serve_connection(TokioIo::new(stream), service));
        tokio::select! {
            _ = connection.as_mut() => return,
            () = peer.unused() => {}
            Some(()) = OptionFuture::from(is_used.as_ref().map(|it| Box::pin(it.notified()))) => {}
            () = self.http.state().stopping.cancelled() => {}
        }
        connection.as_mut().graceful_shutdown();
        // Open requests get their answers. A client that sends or reads nothing delays no stop.
        while clock::within(CLOSE_LIMIT, connection.as_mut()).await.is_err() && peer.is_in_use() {}
    }
}
