//! A grant as the headers of a request, and the client's layer that adds them.

use std::task::{Context, Poll};

use http::{HeaderMap, HeaderName, HeaderValue, Request};
use tower_layer::Layer;
use tower_service::Service;

use super::problem::Problem;
use crate::{LockName, Share, fence::PresentedGrant};

/// `Fencing-Token`: the token, in decimal digits.
pub const FENCING_TOKEN: HeaderName = HeaderName::from_static("fencing-token");
/// `Fencing-Store`: the id of the store that granted the token.
pub const FENCING_STORE: HeaderName = HeaderName::from_static("fencing-store");
/// `Fencing-Share`: `shared` for a reader. Without it, the token is a writer's.
pub const FENCING_SHARE: HeaderName = HeaderName::from_static("fencing-share");
/// `Fencing-Lock`: the lock's name, in UTF-8. The first writer that sends it [binds the fence](crate::fence::Under::of_lock) to that name.
pub const FENCING_LOCK: HeaderName = HeaderName::from_static("fencing-lock");

/// With these, many frameworks run another method than the request's.
const METHOD_OVERRIDES: [&str; 3] =
    ["x-http-method-override", "x-http-method", "x-method-override"];

/// The headers that present a grant, for a client without layers: `request.headers(headers(&guard))`.
#[must_use]
pub fn headers(grant: impl Into<PresentedGrant>) -> HeaderMap {
    let PresentedGrant { token, store } = grant.into();
    let share = if token.is_reader() { "shared" } else { "exclusive" };
    let mut headers = HeaderMap::new();
    headers.insert(FENCING_TOKEN, token.get().into());
    // Hexadecimal digits are always a valid value.
    headers.extend(HeaderValue::try_from(store.to_string()).map(|store| (FENCING_STORE, store)));
    headers.insert(FENCING_SHARE, HeaderValue::from_static(share));
    headers
}

pub(super) fn has_none(headers: &HeaderMap) -> bool {
    !headers.contains_key(FENCING_TOKEN) && !headers.contains_key(FENCING_STORE)
}

pub(super) fn grant_in(headers: &HeaderMap) -> Result<PresentedGrant, Problem> {
    let required = |name| text(headers, name)?.ok_or_else(|| Problem::missing(name));
    let (token, store) = (required("Fencing-Token")?, required("Fencing-Store")?);
    let grant = PresentedGrant::parse(&token, &store)
        .map_err(|why| Problem::malformed(format!("Fencing-Token and Fencing-Store: {why}")))?;
    let share = text(headers, "Fencing-Share")?.map(|share| share.trim_matches('"').parse());
    match share {
        Some(Ok(Share::Shared)) => Ok(grant.as_reader()),
        Some(Err(why)) => Err(Problem::malformed(format!("Fencing-Share: {why}"))),
        _ => Ok(grant),
    }
}

pub(super) fn lock_in(headers: &HeaderMap) -> Result<Option<LockName>, Problem> {
    let name = text(headers, "Fencing-Lock")?.map(|name| name.parse()).transpose();
    name.map_err(|why| Problem::malformed(format!("Fencing-Lock: {why}")))
}

pub(super) fn overrides_method(headers: &HeaderMap) -> bool {
    METHOD_OVERRIDES.into_iter().any(|name| headers.contains_key(name))
}

fn text(headers: &HeaderMap, name: &str) -> Result<Option<String>, Problem> {
    let mut values = headers.get_all(name).iter();
    match (values.next(), values.next()) {
        (Some(_), Some(_)) => Err(Problem::malformed(format!("{name} is given more than once"))),
        (value, _) => Ok(value.map(|value| String::from_utf8_lossy(value.as_bytes()).into_owned())),
    }
}

/// A layer for a client, which puts the [headers](headers()) of one grant on each request, in place of earlier ones.
///
/// The grant is a copy. Make a new layer for each guard, and after a downgrade.
#[derive(Clone, Debug)]
pub struct GrantLayer(HeaderMap);

/// A client inside a [`GrantLayer`].
#[derive(Clone, Debug)]
pub struct WithGrant<S> {
    client: S,
    headers: HeaderMap,
}

impl GrantLayer {
    /// Takes `&guard`, `(token, store_id)`, or a [`PresentedGrant`].
    #[must_use]
    pub fn new(grant: impl Into<PresentedGrant>) -> Self {
        Self(headers(grant))
    }

    /// Presents [the lock's name](crate::fence::Under::of_lock) too. HTTP drops spaces at the ends of a name.
    #[must_use]
    pub fn of_lock(mut self, name: &LockName) -> Self {
        // A name has no control characters, and so is a valid value.
        let value = HeaderValue::from_bytes(name.as_str().as_bytes());
        self.0.extend(value.map(|value| (FENCING_LOCK, value)));
        self
    }
}

impl<S> Layer<S> for GrantLayer {
    type Service = WithGrant<S>;

    fn layer(&self, client: S) -> WithGrant<S> {
        WithGrant { client, headers: self.0.clone() }
    }
}

impl<S: Service<Request<B>>, B> Service<Request<B>> for WithGrant<S> {
    type Response = S::Response;
    type Error = S::Error;
    type Future = S::Future;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.client.poll_ready(context)
    }

    fn call(&mut self, mut request: Request<B>) -> S::Future {
        request.headers_mut().extend(self.headers.clone());
        self.client.call(request)
    }
}
