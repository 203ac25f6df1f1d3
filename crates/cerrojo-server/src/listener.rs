//! Accepts connections up to their limit, and serves each from its TLS handshake to its end.

use std::{
    convert::Infallible,
    fmt::Display,
    io,
    net::SocketAddr,
    num::NonZeroU32,
    path::{Path, PathBuf},
    pin::pin,
    sync::Arc,
    time::Duration,
};

use axum::body::Body;
use cerrojo::{Error, Instant, Result, clock};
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
use rustls::{
    RootCertStore, ServerConfig,
    crypto::CryptoProvider,
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject},
    server::{WebPkiClientVerifier, danger::ClientCertVerifier},
};
use tokio::{
    io::AsyncWriteExt,
    net::{TcpListener, TcpStream},
    sync::Notify,
};
use tokio_rustls::TlsAcceptor;

use crate::{
    access::certificate_names,
    api::{Api, HEAD_BYTES_MAX},
    files::{self, Contents},
    limits::{Count, Counted, RESERVE},
    meters,
    mutex::Mutex,
    peer::Peer,
    protocol::Problem,
    settings::{Settings, TlsFiles, invalid},
    socket::{Stream, accept, bind, configure},
    state::State,
    system::raise_open_files,
};

/// Open files that connections leave to the store, to changed files, and to refusals.
const FILES_KEPT: u32 = 128;
/// How many refused connections get an answer at a time.
const REFUSALS_MAX: u32 = 32;
const REFUSAL_LIMIT: Duration = Duration::from_secs(1);
/// How much an HTTP/2 client may send before the server has read it.
const WINDOW_BYTES: u32 = 256 * 1024;
/// How long an unused connection gets to close in order.
const CLOSE_LIMIT: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(crate) struct Listener {
    socket: TcpListener,
    address: SocketAddr,
    tls: Option<Tls>,
    pub(crate) connections_max: NonZeroU32,
    refusals: Count,
}

impl Listener {
    pub(crate) fn bind(settings: &Settings) -> Result<Self> {
        let tls = settings.tls.clone().map(Tls::load).transpose()?;
        let (socket, address) = bind(settings.listen)?;
        let files = raise_open_files();
        let by_files = NonZeroU32::new(files.saturating_sub(FILES_KEPT).max(files / 2));
        let connections_max =
            settings.limits.connections_max.min(by_files.unwrap_or(NonZeroU32::MIN));
        Ok(Self { socket, address, tls, connections_max, refusals: Count::default() })
    }

    pub(crate) fn address(&self) -> SocketAddr {
        self.address
    }

    pub(crate) fn url(&self) -> String {
        format!("{}://{}", if self.tls.is_some() { "https" } else { "http" }, self.address)
    }

    /// Accepts connections, and reloads the TLS files. Never returns.
    pub(crate) async fn serve(&self, api: Api) {
        let http = Arc::new(Http::new(api));
        match &self.tls {
            Some(tls) => drop(tokio::join!(self.accept_forever(&http), tls.watch_files())),
            None => self.accept_forever(&http).await,
        }
    }

    async fn accept_forever(&self, http: &Arc<Http>) {
        let state = http.state();
        loop {
            let (stream, peer) = accept(&self.socket).await;
            match state.limiter.connection() {
                Some((counted, is_of_reserve)) if configure(&stream).is_ok() => {
                    let http = Arc::clone(http);
                    let connection = Connection { http, peer, is_of_reserve, _counted: counted };
                    let tls = self.tls.as_ref().map(Tls::acceptor);
                    state.tasks.spawn(connection.serve(stream, tls));
                }
                Some(_) => {}
                None => self.refuse(stream),
            }
        }
    }

    /// Refuses a connection past the limit. With TLS it gets no answer: the handshake would cost what the limit is there to save.
    fn refuse(&self, stream: TcpStream) {
        meters::refused("connections");
        if let Some(counted) = self.refusals.take(REFUSALS_MAX).filter(|_| self.tls.is_none()) {
            let answer = answer_refusal(stream, self.connections_max.get(), counted);
            tokio::spawn(clock::within(REFUSAL_LIMIT, answer));
        }
    }
}

async fn answer_refusal(mut stream: TcpStream, max: u32, _counted: Counted) -> io::Result<()> {
    let body = Problem::too_many_connections(max).body();
    let answer = format!(
        "HTTP/1.1 503 Service Unavailable\r\ncontent-type: application/problem+json\r\nretry-after: 1\r\n\
         connection: close\r\ncontent-length: {}\r\n\r\n{body}",
        body.len()
    );
    stream.write_all(answer.as_bytes()).await?;
    stream.shutdown().await?;
    // Closing with unread data would reset the connection, and the answer could be lost.
    tokio::io::copy(&mut stream, &mut tokio::io::sink()).await.map(drop)
}

/// What all connections share.
struct Http {
    api: Api,
    builder: Builder<TokioExecutor>,
}

impl Http {
    fn new(api: Api) -> Self {
        // Allow more streams than open requests: a renewal must not queue behind waiters, and a request past the limit must get
        // its 429.
        let streams = api.state.limiter.limits.requests_max.get().saturating_add(2 * RESERVE);
        let mut builder = Builder::new(TokioExecutor::new());
        builder.http1().max_buf_size(HEAD_BYTES_MAX.into()).header_read_timeout(None);
        builder
            .http2()
            .max_concurrent_streams(streams)
            .max_pending_accept_reset_streams(usize::try_from(streams).ok())
            .max_header_list_size(HEAD_BYTES_MAX.into())
            .initial_connection_window_size(WINDOW_BYTES)
            .initial_stream_window_size(WINDOW_BYTES / 4);
        Self { api, builder }
    }

    fn state(&self) -> &State {
        &self.api.state
    }
}

struct Connection {
    http: Arc<Http>,
    peer: SocketAddr,
    is_of_reserve: bool,
    _counted: Counted,
}

impl Connection {
    async fn serve(self, stream: TcpStream, tls: Option<TlsAcceptor>) {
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
        let names = own.map(|own| certificate_names(own)).unwrap_or_default();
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
        let Http { api, builder } = &*self.http;
        // A connection of the reserve is closed after one request: the next renewal needs its place.
        let is_used = self.is_of_reserve.then(|| Box::new(Notify::new()));
        let service = service_fn(|request: Request<Incoming>| {
            is_used.iter().for_each(|is_used| is_used.notify_one());
            // A quick answer is written before the shutdown below, and a proxy would use the connection again.
            let says_close = is_used.is_some() && request.version() < Version::HTTP_2;
            api.answer(&peer, request.map(Body::new)).map(move |mut response| {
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

/// The server's TLS settings, from files that may change.
#[derive(Debug)]
struct Tls {
    files: TlsFiles,
    first: Contents,
    config: Mutex<Arc<ServerConfig>>,
}

impl Tls {
    fn load(files: TlsFiles) -> Result<Self> {
        let first = Contents::of(&paths(&files));
        Ok(Self { config: Mutex::new(config(&files)?), files, first })
    }

    fn acceptor(&self) -> TlsAcceptor {
        Arc::clone(&self.config.lock()).into()
    }

    async fn watch_files(&self) {
        let paths = paths(&self.files);
        let load = || std::future::ready(config(&self.files).map(|new| *self.config.lock() = new));
        files::watch("tls", self.first.clone(), move || Contents::of(&paths), load).await;
    }
}

fn paths(TlsFiles { cert, key, client_ca }: &TlsFiles) -> Vec<PathBuf> {
    [cert, key].into_iter().chain(client_ca).cloned().collect()
}

fn config(TlsFiles { cert, key, client_ca }: &TlsFiles) -> Result<Arc<ServerConfig>> {
    let provider = crate::crypto::provider();
    let verifier = match client_ca {
        Some(path) => verifier(path, Arc::clone(&provider))?,
        None => WebPkiClientVerifier::no_client_auth(),
    };
    let chain = chain(cert)?;
    let private = PrivateKeyDer::from_pem_slice(files::read_text(key)?.as_bytes());
    let no_key =
        "it has no unencrypted private key in PEM form; name the key's file with --tls-key";
    let private = private.map_err(|_| unusable(key, no_key))?;
    let builder =
        ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
    let config = builder
        .and_then(|it| it.with_client_cert_verifier(verifier).with_single_cert(chain, private));
    let mut config =
        config.map_err(|error| unusable(cert, format!("with the key in {key:?}: {error}")))?;
    config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    Ok(Arc::new(config))
}

/// A certificate is optional: probes have none, and other clients may have a bearer token.
fn verifier(path: &Path, provider: Arc<CryptoProvider>) -> Result<Arc<dyn ClientCertVerifier>> {
    let mut roots = RootCertStore::empty();
    for authority in chain(path)? {
        roots.add(authority).map_err(|error| unusable(path, error))?;
    }
    let builder = WebPkiClientVerifier::builder_with_provider(roots.into(), provider);
    builder.allow_unauthenticated().build().map_err(|error| unusable(path, error))
}

fn chain(path: &Path) -> Result<Vec<CertificateDer<'static>>> {
    let text = files::read_text(path)?;
    match CertificateDer::pem_slice_iter(text.as_bytes()).collect::<Result<Vec<_>, _>>() {
        Ok(chain) if chain.is_empty() => Err(unusable(path, "it has no certificate in PEM form")),
        chain => chain.map_err(|error| unusable(path, error)),
    }
}

fn unusable(path: &Path, why: impl Display) -> Error {
    invalid(format!("cannot use {}: {why}", path.display()))
}
