//! The connections to the API server: one for all requests if it speaks HTTP/2, or else a pool.

use std::{
    error::Error as StdError,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use futures_util::{
    FutureExt,
    future::{BoxFuture, Shared},
};
use http_body_util::Full;
use hyper::{
    Request, Response, Uri,
    body::{Bytes, Incoming},
    client::conn::http2::{self, SendRequest},
};
use hyper_util::{client::legacy::Client, rt::TokioTimer};
use rustls::{
    AlertDescription,
    CertificateError::{BadSignature, NotValidForName, NotValidForNameContext, UnknownIssuer},
    ClientConfig,
    Error::{AlertReceived, InvalidCertificate, InvalidMessage},
    sign::CertifiedKey,
};
use tokio::sync::oneshot;
use tower_service::Service;

use super::server::Server;
use crate::{
    clock,
    net::{
        dial::{ConfinedExecutor, Dial, Dialed, tcp_connector},
        http::{PerRuntime, last_cause, tls_error, tunnel},
        request::{Answer, Cause, RequestError},
    },
    runtime::{mutex::Mutex, process::spawn_confined},
};

/// How long a TCP connection may take to be made, or stay silent while it has something to send.
const TCP_LIMIT: Duration = Duration::from_secs(4);
/// The same with the look-up of the name, the proxy and TLS. A look-up that has lost a packet takes 5 s.
const CONNECT_LIMIT: Duration = Duration::from_secs(10);
/// A silent HTTP/2 connection is pinged after this time, and ended if the answer takes as long.
const PING_AFTER: Duration = Duration::from_secs(5);
/// How long an unused HTTP/1.1 connection is kept. The API server and common balancers wait 60 s or longer.
const IDLE_MAX: Duration = Duration::from_secs(50);
const IDLE_CONNECTIONS_MAX: usize = 32;
/// How many cancelled requests are remembered, so that their late answers are no protocol error.
const CANCELLED_MAX: usize = 10_000;

type Certificate = Option<Arc<CertifiedKey>>;

pub(super) struct Connections {
    pub(super) server: Arc<Server>,
    links: Mutex<PerRuntime<Option<Link>>>,
}

/// The way to the server. All requests that start while it is being opened wait for the same attempt.
#[derive(Clone)]
struct Link {
    opened: Shared<oneshot::Receiver<Answer<Sender>>>,
    /// The server knows the user by the certificate of the connection, so another certificate needs another link.
    certificate: Certificate,
}

#[derive(Clone)]
enum Sender {
    Http2(SendRequest<Full<Bytes>>),
    Http1(Arc<Client<Connector, Full<Bytes>>>),
}

impl Connections {
    pub(super) fn to(server: Server) -> Self {
        Self { server: Arc::new(server), links: Mutex::default() }
    }

    /// Whether the next request needs no new link, unless it has another certificate.
    pub(super) fn has_link(&self) -> bool {
        let mut links = self.links.lock();
        links.here(|| None).is_ok_and(|link| link.as_ref().is_some_and(Link::is_usable))
    }

    /// Sends a request at most once.
    pub(super) async fn send(
        &self,
        mut request: Request<Full<Bytes>>,
        certificate: &Certificate,
    ) -> Answer<Response<Incoming>> {
        // A connection that has ended, or that the server is closing, hands the request back unsent.
        for _ in 0..2 {
            let link = self.link(certificate)?;
            let ended = |_| unreachable(&self.server, "the runtime of the connection has ended");
            match link.opened.clone().await.map_err(ended)?? {
                Sender::Http2(mut sender) => match sender.try_send_request(request).await {
                    Ok(answer) => return Ok(answer),
                    Err(mut error) => {
                        let unsent = error.take_message();
                        request = unsent.ok_or_else(|| self.no_answer(&error.into_error()))?;
                        self.forget(&link);
                    }
                },
                Sender::Http1(pool) => {
                    return pool.request(request).await.map_err(|error| {
                        if !error.is_connect() {
                            return self.no_answer(&error);
                        }
                        self.forget(&link);
                        not_connected(&self.server, &error)
                    });
                }
            }
        }
        // With TLS 1.3, a client's certificate is refused only after the handshake, and hyper does not pass on why.
        let why = "it closes each new connection; if that lasts, check the user's certificate";
        Err(unreachable(&self.server, why))
    }

    /// The error of a request that may have arrived.
    pub(super) fn no_answer(&self, error: &(dyn StdError + 'static)) -> RequestError {
        let text = format!("no answer from {}: {}", self.server.url, last_cause(error));
        RequestError::new(Cause::NoAnswer, text)
    }

    fn link(&self, certificate: &Certificate) -> Answer<Link> {
        let mut links = self.links.lock();
        let current = links.here(|| None)?;
        let shows_it = |link: &Link| {
            link.certificate.as_ref().map(|it| &it.cert) == certificate.as_ref().map(|it| &it.cert)
        };
        if let Some(link) = current.as_ref().filter(|link| link.is_usable() && shows_it(link)) {
            return Ok(link.clone());
        }
        // A task of its own, so that a caller who gives up does not end the attempt for the others.
        let (done, opened) = oneshot::channel();
        let opening = open(Arc::clone(&self.server), certificate.clone());
        spawn_confined(async move { drop(done.send(opening.await)) });
        let link = Link { opened: opened.shared(), certificate: certificate.clone() };
        Ok(current.insert(link).clone())
    }

    /// The next request opens a new link. Open requests go on.
    fn forget(&self, link: &Link) {
        if let Ok(current) = self.links.lock().here(|| None) {
            current.take_if(|current| current.opened.ptr_eq(&link.opened));
        }
    }
}

impl Link {
    fn is_usable(&self) -> bool {
        match self.opened.clone().now_or_never() {
            None | Some(Ok(Ok(Sender::Http1(_)))) => true,
            Some(Ok(Ok(Sender::Http2(sender)))) => !sender.is_closed(),
            Some(Ok(Err(_)) | Err(_)) => false,
        }
    }
}

async fn open(server: Arc<Server>, certificate: Certificate) -> Answer<Sender> {
    let tls = server.trust.as_ref().map(|trust| trust.config(certificate)).transpose()?;
    if tls.is_some() {
        let connector = Connector::new(&server, tls.clone(), &["h2", "http/1.1"]);
        let dialed = connector.connect().await.map_err(|error| not_connected(&server, &*error))?;
        if dialed.is_http2 {
            let handshake = http2::Builder::new(ConfinedExecutor)
                .timer(TokioTimer::new())
                .keep_alive_interval(PING_AFTER)
                .keep_alive_timeout(PING_AFTER)
                .keep_alive_while_idle(true)
                .max_concurrent_reset_streams(CANCELLED_MAX)
                .handshake(dialed.stream);
            let (sender, driver) =
                handshake.await.map_err(|error| not_connected(&server, &error))?;
            // The open requests get its error.
            spawn_confined(driver.map(drop));
            return Ok(Sender::Http2(sender));
        }
    }
    let pool = Client::builder(ConfinedExecutor)
        .pool_timer(TokioTimer::new())
        .pool_idle_timeout(IDLE_MAX)
        .pool_max_idle_per_host(IDLE_CONNECTIONS_MAX)
        .build(Connector::new(&server, tls, &["http/1.1"]));
    Ok(Sender::Http1(Arc::new(pool)))
}

/// Connects to the server within the time limit, and expects the name that the kubeconfig has for it.
#[derive(Clone)]
struct Connector {
    dial: Dial,
    server: Arc<Server>,
}

impl Connector {
    fn new(server: &Arc<Server>, tls: Option<ClientConfig>, protocols: &[&str]) -> Self {
        let tcp = tcp_connector(TCP_LIMIT);
        let tunnel = server.proxy.as_ref().map(|proxy| tunnel(&proxy.way, &tcp));
        let tls = tls.map(|mut config| {
            config.alpn_protocols = protocols.iter().copied().map(Vec::from).collect();
            Arc::new(config).into()
        });
        Self { dial: Dial { tcp, tunnel, tls }, server: Arc::clone(server) }
    }

    async fn connect(self) -> Result<Dialed, Box<dyn StdError + Send + Sync>> {
        let name = self.server.trust.as_ref().and_then(|trust| trust.name.clone());
        let dialed = clock::within(CONNECT_LIMIT, self.dial.connect(self.server.uri.clone(), name));
        dialed.await.map_err(|_| format!("no connection within {CONNECT_LIMIT:?}"))?
    }
}

impl Service<Uri> for Connector {
    type Response = <Dial as Service<Uri>>::Response;
    type Error = Box<dyn StdError + Send + Sync>;
    type Future = BoxFuture<'static, Result<Self::Response, Self::Error>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _: Uri) -> Self::Future {
        Box::pin(self.clone().connect().map(|dialed| Ok(dialed?.stream)))
    }
}

fn not_connected(server: &Server, error: &(dyn StdError + 'static)) -> RequestError {
    let advice = match tls_error(error) {
        // A server or balancer that is starting may answer with this alert.
        None | Some(AlertReceived(AlertDescription::InternalError)) => {
            return unreachable(server, &last_cause(error));
        }
        Some(InvalidCertificate(NotValidForName | NotValidForNameContext { .. })) => {
            "set the cluster's `tls-server-name` to a name in the certificate"
        }
        Some(InvalidCertificate(UnknownIssuer | BadSignature)) => {
            "name its authority in the cluster's `certificate-authority`, or get a new kubeconfig"
        }
        Some(InvalidCertificate(_)) => "check the server's certificate and this machine's clock",
        Some(InvalidMessage(_)) => "use http:// if the server has no TLS",
        Some(_) => "check the cluster's `server` and the user's certificate",
    };
    RequestError::invalid(format!("TLS to {} failed: {}; {advice}", server.url, last_cause(error)))
}

fn unreachable(server: &Server, why: &str) -> RequestError {
    let proxy = server.proxy.as_ref().map(|it| format!(" through the proxy in {}", it.origin));
    let text = format!("cannot reach {}{}: {why}", server.url, proxy.unwrap_or_default());
    RequestError::new(Cause::Unreachable, text)
}
