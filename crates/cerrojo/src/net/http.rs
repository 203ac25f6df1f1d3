//! What the HTTP clients of buckets and of Kubernetes share.

use std::{collections::VecDeque, error::Error as StdError, io, time::UNIX_EPOCH};

use hyper::{
    HeaderMap,
    header::{DATE, HeaderValue},
};
use hyper_util::client::{
    legacy::connect::{HttpConnector, proxy::Tunnel},
    proxy::matcher::Intercept,
};
use tokio::runtime::{self, Handle};

use super::request::{Answer, chain};

const RUNTIMES_MAX: usize = 64;

/// One value for each Tokio runtime, the newest first. A connection is a task of the runtime that has made it, so each runtime
/// needs its own.
pub(crate) struct PerRuntime<T>(VecDeque<(runtime::Id, T)>);

impl<T> Default for PerRuntime<T> {
    fn default() -> Self {
        Self(VecDeque::new())
    }
}

impl<T> PerRuntime<T> {
    /// The value of the caller's runtime.
    pub(crate) fn here(&mut self, make: impl FnOnce() -> T) -> Answer<&mut T> {
        let runtime = Handle::try_current().map_err(|error| error.to_string())?.id();
        let index = self.0.iter().position(|(known, _)| *known == runtime).unwrap_or_else(|| {
            self.0.truncate(RUNTIMES_MAX - 1);
            self.0.push_front((runtime, make()));
            0
        });
        Ok(self.0.get_mut(index).map(|(_, value)| value).ok_or_else(String::new)?)
    }
}

/// Connects through a proxy, by `CONNECT`.
pub(crate) fn tunnel(proxy: &Intercept, tcp: &HttpConnector) -> Tunnel<HttpConnector> {
    let tunnel = Tunnel::new(proxy.uri().clone(), tcp.clone());
    proxy.basic_auth().cloned().into_iter().fold(tunnel, Tunnel::with_auth)
}

/// The `Date` of an answer, as a Unix timestamp.
pub(crate) fn date_of(headers: &HeaderMap) -> Option<u64> {
    time_in(headers.get(DATE)?)
}

/// The date in a header, as a Unix timestamp.
pub(crate) fn time_in(header: &HeaderValue) -> Option<u64> {
    let date = httpdate::parse_http_date(header.to_str().ok()?).ok()?;
    Some(date.duration_since(UNIX_EPOCH).ok()?.as_secs())
}

/// The text of the innermost cause. The outer ones only name the layers of the client.
pub(crate) fn last_cause(error: &(dyn StdError + 'static)) -> String {
    chain(error).last().map(ToString::to_string).unwrap_or_default()
}

pub(crate) fn tls_error<'a>(error: &'a (dyn StdError + 'static)) -> Option<&'a rustls::Error> {
    chain(error).find_map(|cause| cause.downcast_ref::<io::Error>()?.get_ref()?.downcast_ref())
}
