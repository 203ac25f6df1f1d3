//! Sends a request on to the service.
//!
//! Each request gets a new connection. If the service closed an idle one just as a request left, nobody could tell whether the
//! request had arrived, and its resource would stay closed. The proxy closes it after the answer, but does not say so: a service
//! that reads `Connection: close` may leave out its chunks, and then a break would look like the answer's end.
//! Nor does it close its own side early: many services then close theirs, and work on.

use std::{
    error::Error as StdError,
    io::{self, ErrorKind},
    pin::Pin,
    sync::{Arc, Once},
    task::{Context, Poll},
    time::Duration,
};

use cerrojo::{
    Result, clock,
    fence::http::{Body, NotSent},
};
use futures_util::{FutureExt, future::BoxFuture};
use hyper::{
    HeaderMap, Request, Response, Version,
    body::{Body as _, Incoming},
    client::conn::http1,
    header::{
        CONNECTION, CONTENT_LENGTH, HOST, HeaderName, HeaderValue, LOCATION, TRANSFER_ENCODING,
    },
};
use hyper_util::rt::TokioIo;
use rustls::{ClientConfig, RootCertStore, pki_types::ServerName};
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    net::TcpStream,
};
use tokio_rustls::TlsConnector;
use tower_service::Service;

use super::target::Target;
use crate::{
    settings::invalid,
    socket::{Stream, configure},
};

const CONNECT_LIMIT: Duration = Duration::from_secs(10);
const HEADERS_MAX: usize = 1_000;
/// These headers are about one connection (RFC 9110, 7.6.1). The proxy has answered `Expect` itself.
const HOP_BY_HOP: [&str; 7] = [
    "connection",
    "expect",
    "keep-alive",
    "proxy-connection",
    "te",
    "transfer-encoding",
    "upgrade",
];
const FORWARDED_HOST: HeaderName = HeaderName::from_static("x-forwarded-host");

type BoxError = Box<dyn StdError + Send + Sync>;

#[derive(Clone)]
pub(super) struct Forward {
    target: Arc<Target>,
    tls: Option<TlsConnector>,
    warning: Arc<Once>,
}

impl Forward {
    pub(super) fn new(target: Target) -> Result<Self> {
        let tls = target.is_tls.then(tls_connector).transpose()?;
        Ok(Self { target: Arc::new(target), tls, warning: Arc::new(Once::new()) })
    }

    async fn send(self, mut request: Request<Body>) -> Result<Response<Incoming>, BoxError> {
        self.readdress(&mut request).map_err(NotSent)?;
        let connected = clock::within(CONNECT_LIMIT, self.connect()).await;
        let stream =
            connected.map_err(BoxError::from).and_then(|made| Ok(made?)).map_err(NotSent)?;
        let (mut sender, connection) = lenient().handshake(TokioIo::new(stream)).await?;
        // This task ends when the answer's body ends or is dropped. Its errors reach us through the answer.
        tokio::spawn(connection);
        let mut response = match sender.try_send_request(request).await {
            Ok(response) => response,
            Err(unsent) if unsent.message().is_some() => Err(NotSent(unsent.into_error().into()))?,
            Err(error) => Err(error.into_error())?,
        };
        self.check_end(&response)?;
        *response.version_mut() = Version::HTTP_11;
        drop_hop_by_hop(response.headers_mut());
        self.relocate(response.headers_mut());
        Ok(response)
    }

    /// Only a length, a last chunk or TLS says that an answer is whole.
    fn check_end(&self, response: &Response<Incoming>) -> Result<(), BoxError> {
        let codings = response.headers().get_all(TRANSFER_ENCODING).iter().next_back();
        let last = codings.and_then(|list| list.to_str().ok()?.rsplit(',').next());
        let is_chunked = last.is_some_and(|last| last.trim().eq_ignore_ascii_case("chunked"));
        if is_chunked || response.body().size_hint().exact().is_some() {
            return Ok(());
        }
        if self.target.requires_length {
            return Err("the answer has neither a length nor chunks".into());
        }
        self.warning.call_once(|| {
            tracing::warn!(
                "the service answers without a length or chunks. Without TLS, a broken connection \
                 then looks like the end of its work. --require-length refuses such answers. If they \
                 never end, add --connection-close"
            );
        });
        Ok(())
    }

    /// A redirect to the service must lead through the proxy.
    fn relocate(&self, headers: &mut HeaderMap) {
        let location = headers.get(LOCATION).and_then(|location| location.to_str().ok());
        let path = location.and_then(|location| self.target.path_in(location)?.parse().ok());
        headers.extend(path.map(|path: HeaderValue| (LOCATION, path)));
    }

    fn readdress(&self, request: &mut Request<Body>) -> Result<(), BoxError> {
        let path = request.uri().path_and_query().map_or("/", |path| path.as_str());
        *request.uri_mut() = format!("{}{path}", self.target.prefix()).parse()?;
        *request.version_mut() = Version::HTTP_11;
        let headers = request.headers_mut();
        drop_hop_by_hop(headers);
        if let Some(host) = headers.insert(HOST, self.target.authority.as_str().parse()?) {
            headers.entry(FORWARDED_HOST).or_insert(host);
        }
        if self.target.asks_to_close {
            headers.insert(CONNECTION, HeaderValue::from_static("close"));
        }
        Ok(())
    }

    async fn connect(&self) -> io::Result<Tolerant> {
        let stream = TcpStream::connect((self.target.host(), self.target.port())).await?;
        configure(&stream)?;
        let stream = Tolerant(Box::new(stream));
        let Some(tls) = &self.tls else { return Ok(stream) };
        let name = ServerName::try_from(self.target.host().to_owned()).map_err(io::Error::other)?;
        Ok(Tolerant(Box::new(tls.connect(name, stream).await?)))
    }
}

impl Service<Request<Body>> for Forward {
    type Response = Response<Incoming>;
    type Error = BoxError;
    type Future = BoxFuture<'static, Result<Response<Incoming>, BoxError>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        self.clone().send(request).boxed()
    }
}

/// Old services write odd headers, and expect the usual spelling.
fn lenient() -> http1::Builder {
    let mut builder = http1::Builder::new();
    builder.title_case_headers(true).max_headers(HEADERS_MAX);
    builder.allow_spaces_after_header_name_in_responses(true);
    builder.allow_obsolete_multiline_headers_in_responses(true);
    builder.ignore_invalid_headers_in_responses(true);
    builder
}

fn drop_hop_by_hop(headers: &mut HeaderMap) {
    // Beside `Transfer-Encoding`, `Content-Length` is not the length of the body.
    if headers.contains_key(TRANSFER_ENCODING) {
        headers.remove(CONTENT_LENGTH);
    }
    let listed: Vec<_> = headers.get_all(CONNECTION).iter().cloned().collect();
    let listed =
        listed.iter().filter_map(|list| list.to_str().ok()).flat_map(|list| list.split(','));
    for name in listed.map(str::trim).chain(HOP_BY_HOP) {
        headers.remove(name);
    }
}

fn tls_connector() -> Result<TlsConnector> {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    if roots.is_empty() {
        return Err(invalid("no trusted certificate was found: name a file in SSL_CERT_FILE"));
    }
    let builder = ClientConfig::builder_with_provider(crate::crypto::provider());
    let builder = builder.with_safe_default_protocol_versions();
    let builder = builder.map_err(|error| invalid(format!("cannot set up TLS: {error}")))?;
    Ok(Arc::new(builder.with_root_certificates(roots).with_no_client_auth()).into())
}

/// A stream that ignores write errors after the service has closed it. A lost answer would close the resource.
///
/// A service may answer and close before it has read the body. HTTP still sees an answer that is missing, or shorter than its length.
///
/// Errors of reading pass: TLS that ends without its notice must not end an answer that has no length.
struct Tolerant(Box<dyn Stream>);

impl AsyncRead for Tolerant {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(context, buffer)
    }
}

impl AsyncWrite for Tolerant {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let is_closed = |kind| matches!(kind, ErrorKind::BrokenPipe | ErrorKind::ConnectionReset);
        Pin::new(&mut self.0).poll_write(context, bytes).map(|written| match written {
            Err(error) if is_closed(error.kind()) => Ok(bytes.len()),
            written => written,
        })
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(context)
    }
}
