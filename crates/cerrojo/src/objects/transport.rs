//! The HTTP client under `object_store`. It sends each request once, and says what a failure means.

use std::{
    collections::{HashMap, hash_map::Entry},
    fmt,
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use http_body_util::{BodyExt, Limited};
use hyper::{
    Response, StatusCode, Uri,
    body::{Bytes, Incoming},
    header::SERVER,
    http::response::Parts,
};
use hyper_util::{
    client::{
        legacy::{Client, connect::capture_connection},
        proxy::matcher::Matcher,
    },
    rt::TokioTimer,
};
use object_store::{
    ClientOptions,
    client::{
        HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpRequestBody,
        HttpResponse, HttpResponseBody, HttpService,
    },
};

use super::refusal::{Refusal, Rotation, Successes};
use crate::{
    net::{
        dial::{ConfinedExecutor, Dial, tcp_connector},
        http::{PerRuntime, date_of, last_cause, tls_error, tunnel},
        request::{Answer, Cause, RequestError},
        tls::{self, Unreadable},
        url::{Parsed, Tls},
        variables::Variables,
    },
    runtime::mutex::Mutex,
};

/// How long a connection may take to be made, or stay silent while it has something to send.
const CONNECT_LIMIT: Duration = Duration::from_secs(4);
/// A metadata service is on the same machine, or not there.
const METADATA_CONNECT_LIMIT: Duration = Duration::from_secs(1);
/// How long an idle connection is kept: longer than the default time between two renewals.
const IDLE_MAX: Duration = Duration::from_secs(15);
const IDLE_CONNECTIONS_MAX: usize = 32;
const ERROR_BYTES_MAX: usize = 64 << 10;
const CREDENTIALS_BYTES_MAX: usize = 1 << 20;

/// The `Date` of an answer, in its extensions.
#[derive(Clone, Copy, Debug)]
pub(super) struct AnsweredAt {
    pub(super) secs: u64,
}

#[derive(Clone)]
pub(super) struct Transport(Arc<Connections>);

struct Connections {
    /// The bucket's server. All others are asked for credentials.
    server: String,
    tls: Tls,
    proxies: Matcher,
    routes: Mutex<HashMap<String, Route>>,
    successes: Successes,
    /// The bucket's server has answered as an object store.
    has_answered: AtomicBool,
    rotation: Mutex<Rotation>,
}

type Pool = Client<Dial, HttpRequestBody>;

/// The way to one server.
struct Route {
    dial: Dial,
    pools: PerRuntime<Pool>,
}

impl Transport {
    pub(super) fn new(
        bucket_url: &str,
        ca: Option<PathBuf>,
        variables: &Variables,
    ) -> Parsed<Self> {
        let first = |names| variables.first(names).map(Option::unwrap_or_default);
        let proxies = Matcher::builder()
            .https(first(&["https_proxy", "HTTPS_PROXY"])?)
            .no(first(&["no_proxy", "NO_PROXY"])?)
            .build_lossy();
        let server = server_of(&bucket_url.parse().map_err(|_| "the bucket has no valid URL")?);
        let tls = Tls { ca, client: None };
        let (routes, successes, has_answered, rotation) = Default::default();
        Ok(Self(Arc::new(Connections {
            server,
            tls,
            proxies,
            routes,
            successes,
            has_answered,
            rotation,
        })))
    }

    /// Asks the bucket. An answer is a success, or says that an object is missing or a condition not met.
    pub(super) async fn send(&self, mut request: HttpRequest) -> Answer<HttpResponse> {
        let (server, is_list) = (server_of(request.uri()), is_list(request.uri()));
        let (method, refreshes) = (request.method().clone(), self.rotation().lock().refreshes());
        let connection = capture_connection(&mut request);
        let answer = self.client(request.uri(), &server)?.request(request).await;
        let (mut head, body) = answer.map_err(|error| unanswered(&error, &server))?.into_parts();
        if closes_without_notice(&head)
            && let Some(connection) = &*connection.connection_metadata()
        {
            connection.poison();
        }
        let body = if !head.status.is_success() {
            let refusal = Refusal::read(head.status, &head.headers, &error_in(body).await);
            self.judge(&refusal, refreshes)?;
            Bytes::new().into()
        } else if is_list {
            whole_list(body).await?.into()
        } else {
            self.0.successes.check(&method, &head)?;
            let cut = |error| HttpError::new(HttpErrorKind::Interrupted, error);
            HttpResponseBody::new(body.map_err(cut))
        };
        self.0.has_answered.store(true, Ordering::Relaxed);
        if let Some(secs) = date_of(&head.headers) {
            head.extensions.insert(AnsweredAt { secs });
        }
        Ok(Response::from_parts(head, body))
    }

    fn judge(&self, refusal: &Refusal, refreshes: u64) -> Answer<()> {
        let Some(mut error) = refusal.of_bucket() else { return Ok(()) };
        let has_answered = self.0.has_answered.load(Ordering::Relaxed);
        if self.rotation().lock().note(refusal, refreshes, has_answered) {
            error.cause = Cause::RateLimited;
        } else if refusal.is_foreign() && !has_answered {
            error.cause = Cause::Foreign;
        }
        Err(error)
    }

    pub(super) fn rotation(&self) -> &Mutex<Rotation> {
        &self.0.rotation
    }

    /// Asks a service for credentials, on a connection of its own. Returns the body of a success.
    pub(super) async fn fetch(&self, request: HttpRequest) -> Answer<Bytes> {
        let server = server_of(request.uri());
        let fetch = async {
            let client = Client::builder(ConfinedExecutor);
            let answer = client.build(self.dial(request.uri(), &server)?).request(request).await;
            let (head, body) = answer.map_err(|error| unanswered(&error, &server))?.into_parts();
            if !head.status.is_success() {
                return Err(
                    Refusal::read(head.status, &head.headers, &error_in(body).await).of_issuer()
                );
            }
            let body = Limited::new(body, CREDENTIALS_BYTES_MAX).collect().await;
            Ok(body
                .map_err(|error| RequestError::new(Cause::NoAnswer, error.to_string()))?
                .to_bytes())
        };
        fetch.await.map_err(|error| no_credentials(&error, &server))
    }

    fn client(&self, uri: &Uri, server: &str) -> Answer<Pool> {
        let mut all = self.0.routes.lock();
        let route = match all.entry(server.to_owned()) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(new) => {
                new.insert(Route { dial: self.dial(uri, server)?, pools: PerRuntime::default() })
            }
        };
        let pool = route.pools.here(|| {
            Client::builder(ConfinedExecutor)
                .pool_timer(TokioTimer::new())
                .pool_idle_timeout(IDLE_MAX)
                .pool_max_idle_per_host(IDLE_CONNECTIONS_MAX)
                .build(route.dial.clone())
        });
        pool.cloned()
    }

    fn dial(&self, uri: &Uri, server: &str) -> Answer<Dial> {
        let is_encrypted = uri.scheme_str() == Some("https");
        let is_metadata = !is_encrypted && server != self.0.server;
        let tcp = tcp_connector(if is_metadata { METADATA_CONNECT_LIMIT } else { CONNECT_LIMIT });
        let tunnel = self.0.proxies.intercept(uri).map(|proxy| tunnel(&proxy, &tcp));
        let refused = |error: rustls::Error| RequestError::invalid(error.to_string());
        let tls = || tls::connector(&self.0.tls, tls::ring(), None, refused);
        Ok(Dial { tcp, tunnel, tls: is_encrypted.then(tls).transpose()? })
    }
}

fn server_of(uri: &Uri) -> String {
    let scheme = uri.scheme_str().unwrap_or_default();
    let port = uri.port_u16().unwrap_or(if scheme == "https" { 443 } else { 80 });
    format!("{scheme}://{}:{port}", uri.host().unwrap_or_default().to_ascii_lowercase())
}

/// MinIO closes the connection of a refused write (<https://github.com/minio/minio/issues/21633>). Another write on it would have an
/// unknown outcome. That stays possible for a moment: hyper returns a connection to its pool before it returns the answer.
fn closes_without_notice(answer: &Parts) -> bool {
    answer.status == StatusCode::PRECONDITION_FAILED
        && answer.headers.get(SERVER).is_some_and(|name| name.as_bytes().starts_with(b"MinIO"))
}

fn unanswered(error: &hyper_util::client::legacy::Error, server: &str) -> RequestError {
    let last = last_cause(error);
    if !error.is_connect() {
        return RequestError::new(Cause::NoAnswer, format!("no answer from {server}: {last}"));
    }
    match tls_error(error).is_some() {
        true => RequestError::invalid(format!(
            "TLS to {server} failed: {last}; name its certificate authority with the option `ca`, \
             or use http:// if it has no TLS"
        )),
        false => RequestError::new(Cause::Unreachable, format!("cannot reach {server}: {last}")),
    }
}

fn no_credentials(error: &RequestError, server: &str) -> RequestError {
    // The bucket was not asked, so nothing is unclear. A service that is busy is asked again after a pause.
    let cause = if error.is_unclear() { Cause::RateLimited } else { error.cause };
    let text =
        format!("no credentials from {server} ({error}): set them as for the cloud's own tools");
    RequestError::new(cause, text)
}

/// The body of an error, or nothing if the body was cut off.
async fn error_in(body: Incoming) -> Bytes {
    let body = Limited::new(body, ERROR_BYTES_MAX).collect().await;
    body.map(|body| body.to_bytes()).unwrap_or_default()
}

fn is_list(uri: &Uri) -> bool {
    let mut options = uri.query().unwrap_or_default().split('&');
    options.any(|option| matches!(option, "list-type=2" | "comp=list"))
}

/// `object_store` would take the page of a gateway for a list without objects.
async fn whole_list(body: Incoming) -> Answer<Bytes> {
    let body = body.collect().await.map(|body| body.to_bytes()).unwrap_or_default();
    // `</ListBucketResult>`, or Azure's `</EnumerationResults>`.
    match ["Result>", "Results>"].iter().any(|end| body.trim_ascii_end().ends_with(end.as_bytes()))
    {
        true => Ok(body),
        false => Err(RequestError::new(Cause::NoAnswer, "the server's answer is no whole list")),
    }
}

impl From<Unreadable> for RequestError {
    fn from(error: Unreadable) -> Self {
        Self::invalid(error.to_string())
    }
}

#[async_trait::async_trait]
impl HttpService for Transport {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        self.send(request).await.map_err(|error| HttpError::new(HttpErrorKind::Unknown, error))
    }
}

impl HttpConnector for Transport {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

impl fmt::Debug for Transport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.server)
    }
}
