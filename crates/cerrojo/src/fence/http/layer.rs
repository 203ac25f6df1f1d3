//! The service's layer: reads a request, names its resource, and passes it on for admission.

use std::{
    convert::Infallible,
    fmt,
    future::poll_fn,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use bytes::Bytes;
use futures_util::{FutureExt, future::BoxFuture};
use http::{Request, Response, StatusCode, request::Parts};
use percent_encoding::{AsciiSet, CONTROLS, percent_decode_str, percent_encode};
use tower_layer::Layer;
use tower_service::Service;

use super::{
    admission::{Admission, Limits, NotSent, Visit, Work, causes, not_sent},
    body::{Body, BoxError, Unread},
    headers::{grant_in, has_none, lock_in, overrides_method},
    problem::Problem,
    turns::{TurnId, Turns},
};
use crate::fence::{PresentedGrant, state::DEFAULT_WAIT};

/// How long a request's body may stall. Such a client occupies one of the server's connections.
const SILENCE_MAX: Duration = Duration::from_secs(30);

type Naming = dyn Fn(&Parts) -> Option<String> + Send + Sync;
type Call = Box<dyn FnOnce(Request<Body>) -> Work + Send>;

/// A layer for a service, which lets in one request for a resource at a time, and no stale one.
///
/// The service finds the admitted [`PresentedGrant`] in the request's extensions. A handler runs to its end even if the client
/// leaves, and must not answer before its work is done. So put time limits outside this layer, and also layers that shed
/// load: an error from inside closes the resource, unless it is [`NotSent`].
#[derive(Clone)]
pub struct FenceLayer {
    admission: Arc<Admission>,
    limits: Limits,
    naming: Arc<Naming>,
    reads: Reads,
}

/// What the layer takes `GET`, `HEAD`, `OPTIONS` and `TRACE` for.
#[derive(Clone, Copy, PartialEq)]
enum Reads {
    Fenced,
    Open,
    MayWrite,
}

/// A service inside a [`FenceLayer`]. The service's errors become answers.
#[derive(Clone, Debug)]
pub struct Fenced<S> {
    service: S,
    layer: FenceLayer,
}

impl FenceLayer {
    /// The default of [`body_bytes_max`](Self::body_bytes_max): 16 MiB.
    pub const BODY_BYTES_MAX: usize = 16 << 20;

    /// A fence for each [path](path_resource), with its state in `turns`. Does no I/O.
    #[must_use]
    pub fn new(turns: impl Turns) -> Self {
        let body_bytes_max = Self::BODY_BYTES_MAX;
        Self {
            admission: Arc::new(Admission::new(Box::new(turns))),
            limits: Limits { wait: DEFAULT_WAIT, reopen_after: None, body_bytes_max },
            naming: Arc::new(|head| Some(path_resource(head.uri.path(), usize::MAX))),
            reads: Reads::Fenced,
        }
    }

    /// Names the resource of each request. `None` lets the request pass without a fence.
    ///
    /// All requests that touch the same data need the same name, of 1 to 1,024 bytes without control characters.
    #[must_use]
    pub fn resource(self, name: impl Fn(&Parts) -> Option<String> + Send + Sync + 'static) -> Self {
        Self { naming: Arc::new(name), ..self }
    }

    /// Lets `GET`, `HEAD`, `OPTIONS` and `TRACE` pass without a token. With one, they are still fenced.
    ///
    /// A request with a header such as `X-HTTP-Method-Override` always counts as a write.
    #[must_use]
    pub fn open_reads(self) -> Self {
        Self { reads: Reads::Open, ..self }
    }

    /// Takes every request for a write, for a service that writes on `GET`. It replaces [`open_reads`](Self::open_reads).
    ///
    /// Then a `GET` without an answer closes its resource too, and a reader's grant is always refused.
    #[must_use]
    pub fn reads_may_write(self) -> Self {
        Self { reads: Reads::MayWrite, ..self }
    }

    /// How long a request waits for its turn before it gets 503; 10 s by default.
    #[must_use]
    pub fn wait(mut self, wait: Duration) -> Self {
        self.limits.wait = wait;
        self
    }

    /// Takes a request as over after this time: drops its handler, and frees its turn. By default a turn never ends by itself.
    ///
    /// **With this, safety rests on timing.** A request that takes effect later can land behind a newer one. Give all instances
    /// the same value. For another process's turn, the time counts from when a request here first met it.
    #[must_use]
    pub fn reopen_after(mut self, limit: Duration) -> Self {
        self.limits.reopen_after = Some(limit);
        self
    }

    /// The largest body of a fenced request, and of its answer. Both are kept in memory, so that a slow client delays no other.
    #[must_use]
    pub fn body_bytes_max(mut self, bytes: usize) -> Self {
        self.limits.body_bytes_max = bytes;
        self
    }

    /// Waits until this layer and its clones have no turn. Await it before the process ends, or resources may stay closed.
    ///
    /// # Cancel safety
    ///
    /// May be dropped at any time.
    pub async fn idle(&self) {
        self.admission.idle().await;
    }

    async fn answer(self, request: Request<Body>, call: Call) -> Result<Response<Body>, Problem> {
        let (mut head, mut body) = request.into_parts();
        let may_write = !head.method.is_safe()
            || overrides_method(&head.headers)
            || self.reads == Reads::MayWrite;
        let is_open = self.reads == Reads::Open && !may_write && has_none(&head.headers);
        let Some(resource) = (self.naming)(&head).filter(|_| !is_open) else {
            return call(Request::from_parts(head, body)).await.map_err(|error| unfenced(&*error));
        };
        // The body is read even before a refusal: a connection that is closed with unread data may lose the answer.
        let body = body.read(self.limits.body_bytes_max, SILENCE_MAX).await;
        let (grant, resource) = (grant_of(&head)?, checked(resource)?);
        let lock = lock_in(&head.headers)?;
        if may_write {
            grant.token.for_write()?;
        }
        let body = body.map_err(|why| self.unread(why))?;
        head.extensions.insert(grant);
        let work = async move { call(Request::from_parts(head, body)).await }.boxed();
        let (Self { admission, limits, .. }, turn) = (self, TurnId::random());
        Visit { admission, limits, resource, grant, lock, may_write, turn }.pass(work).await
    }

    fn unread(&self, why: Unread) -> Problem {
        let bytes_max = self.limits.body_bytes_max;
        match why {
            Unread::TooLarge => {
                Problem::too_large(StatusCode::PAYLOAD_TOO_LARGE, "the body", bytes_max)
            }
            Unread::Broken(error) => {
                Problem::malformed(format!("the body cannot be read: {error}"))
            }
        }
    }
}

fn grant_of(head: &Parts) -> Result<PresentedGrant, Problem> {
    let grant = grant_in(&head.headers)?;
    if climbs(head.uri.path()) {
        return Err(Problem::malformed("the path has a `..` part: resolve it first".to_owned()));
    }
    Ok(grant)
}

fn checked(resource: String) -> Result<String, Problem> {
    if resource.len() > RESOURCE_BYTES_MAX {
        Err(Problem::too_large(StatusCode::URI_TOO_LONG, "the resource's name", RESOURCE_BYTES_MAX))
    } else if resource.is_empty() || resource.contains(char::is_control) {
        Err(Problem::malformed(format!("{resource:?} is not the name of a resource")))
    } else {
        Ok(resource)
    }
}

fn unfenced(error: &(dyn std::error::Error + 'static)) -> Problem {
    if error.is::<NotSent>() {
        return not_sent(error);
    }
    tell!(warn, cause = causes(error), "a request without a fence got no answer");
    Problem::indeterminate(StatusCode::BAD_GATEWAY, "the service did not answer")
}

impl fmt::Debug for FenceLayer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FenceLayer").field("limits", &self.limits).finish_non_exhaustive()
    }
}

impl<S> Layer<S> for FenceLayer {
    type Service = Fenced<S>;

    fn layer(&self, service: S) -> Fenced<S> {
        Fenced { service, layer: self.clone() }
    }
}

impl<S, In, Out> Service<Request<In>> for Fenced<S>
where
    S: Service<Request<Body>, Response = Response<Out>> + Clone + Send + 'static,
    S::Error: Into<BoxError>,
    S::Future: Send,
    In: http_body::Body<Data = Bytes, Error: Into<BoxError>> + Send + 'static,
    Out: http_body::Body<Data = Bytes, Error: Into<BoxError>> + Send + 'static,
{
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Response<Body>, Infallible>>;

    /// The service is asked only in a request's turn, so that a waiting request takes none of its capacity.
    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<In>) -> Self::Future {
        let mut service = self.service.clone();
        let call = move |request| {
            async move {
                let ready = poll_fn(|context| service.poll_ready(context).map_err(Into::into));
                ready.await.map_err(NotSent)?;
                Ok(service.call(request).await.map_err(Into::into)?.map(Body::of))
            }
            .boxed()
        };
        let answer = self.layer.clone().answer(request.map(Body::of), Box::new(call));
        answer.map(|answer| Ok(answer.unwrap_or_else(Problem::into_response))).boxed()
    }
}

/// The longest name of a resource, in bytes.
pub const RESOURCE_BYTES_MAX: usize = 1024;

const ENCODED: &AsciiSet = &CONTROLS.add(b' ').add(b'%').add(b'"').add(b'\'').add(b';');

/// The first `segments` parts of a path, in one spelling. With 0 all paths are the resource `/`.
///
/// Spellings that servers commonly take as equal get one fence: escapes, `.` and `..`, repeated and final slashes, and
/// `;parameters`. Upper and lower case stay apart. [`FenceLayer`] refuses a request with `..` before it takes a turn.
///
/// ```
/// # use cerrojo::fence::http::path_resource;
/// assert_eq!(path_resource("//accounts/%37/", usize::MAX), "/accounts/7");
/// assert_eq!(path_resource("/accounts/7/debit", 2), "/accounts/7");
/// ```
#[must_use]
pub fn path_resource(path: &str, segments: usize) -> String {
    let written = path.split('/').map(|part| part.split(';').next().unwrap_or_default());
    let written = written.collect::<Vec<_>>().join("/");
    let decoded: Vec<u8> = percent_decode_str(&written).collect();
    let mut parts = Vec::new();
    for part in decoded.split(|byte| *byte == b'/') {
        match part {
            b"" | b"." => {}
            b".." => drop(parts.pop()),
            part => parts.push(percent_encode(part, ENCODED).to_string()),
        }
    }
    parts.truncate(segments);
    format!("/{}", parts.join("/"))
}

/// Whether the path has a `..` part, in any spelling. One service resolves it, and another takes it as a name, so nobody knows its resource.
fn climbs(path: &str) -> bool {
    let decoded: Vec<u8> = percent_decode_str(path).collect();
    let mut parts = decoded.split(|byte| matches!(byte, b'/' | b'\\'));
    parts.any(|part| part == b".." || part.starts_with(b"..;"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spellings_of_one_path_are_one_resource() {
        for path in ["/a/b", "/a/b/", "//a/./b", "/a/x/../b", "/../%61%2Fb", "/a;v=1/b;x", "a/b"] {
            assert_eq!(path_resource(path, usize::MAX), "/a/b", "{path}");
            assert_eq!((path_resource(path, 1), path_resource(path, 0)), ("/a".into(), "/".into()));
        }
    }

    #[test]
    fn a_path_climbs_in_any_spelling_and_dots_in_a_name_do_not() {
        for path in ["/a/../b", "/a/..", "/a/..%2Fb", "/a/%2e%2E/b", "/a/..;x/b", "/a/..%5Cb"] {
            assert!(climbs(path), "{path}");
        }
        assert!(!["/a/..b", "/a../b", "/a/.../b", "/a/./b"].into_iter().any(climbs));
    }

    #[test]
    fn a_resource_is_printable_and_is_its_own_path() {
        for (path, resource) in [("/é", "/%C3%A9"), ("/%00%0a%ff", "/%00%0A%FF"), ("/%", "/%25")] {
            assert_eq!(path_resource(path, 9), resource);
            assert_eq!(path_resource(resource, 9), resource);
        }
    }
}
