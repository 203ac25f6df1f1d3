//! What proves to the API server who sends a request.

use std::sync::Arc;

use hyper::header::HeaderValue;
use rustls::sign::CertifiedKey;

use crate::net::{
    url::Parsed,
    variables::{ascii, cleaned},
};

/// Has no `Debug`: it is secret.
#[derive(Default)]
pub(super) struct Credential {
    pub(super) authorization: Option<HeaderValue>,
    pub(super) certificate: Option<Arc<CertifiedKey>>,
}

/// The header for a token. Messages call the token `origin`.
pub(super) fn bearer(token: &str, origin: &str) -> Parsed<HeaderValue> {
    let token = ascii(origin, cleaned(origin, token)?)?;
    authorization("Bearer", &token.ok_or_else(|| format!("{origin} is empty"))?)
}

pub(super) fn authorization(scheme: &str, secret: &str) -> Parsed<HeaderValue> {
    let header = HeaderValue::try_from(format!("{scheme} {secret}"));
    let mut header = header.map_err(|error| error.to_string())?;
    header.set_sensitive(true);
    Ok(header)
}
