//! What the head of every request must have, beyond what hyper checks.

use axum::http::{StatusCode, Version, header::HOST, request::Parts, uri::Authority};

use crate::protocol::Problem;

pub(crate) const HEAD_BYTES_MAX: u16 = 32 * 1024;

pub(super) fn check(head: &Parts) -> Result<(), Problem> {
    // hyper may read a little more than its limit at once.
    let headers = head.headers.iter().map(|(name, value)| name.as_str().len() + value.len());
    let target = head.uri.path_and_query().map_or(0, |target| target.as_str().len());
    if target + headers.sum::<usize>() > HEAD_BYTES_MAX.into() {
        let detail = format!("the target and the headers have at most {HEAD_BYTES_MAX} bytes");
        return Err(Problem::malformed(StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE, detail));
    }
    if !has_host(head) {
        let detail = "a request needs one header `Host`, with a host and perhaps a port";
        return Err(Problem::malformed(StatusCode::BAD_REQUEST, detail));
    }
    Ok(())
}

/// As RFC 9112 demands in section 3.2.
fn has_host(head: &Parts) -> bool {
    let mut hosts = head.headers.get_all(HOST).iter().map(|host| host.as_bytes());
    match (hosts.next(), hosts.next()) {
        (None, _) => head.version != Version::HTTP_11,
        (Some(host), None) => {
            host.is_empty() || !host.contains(&b'@') && Authority::try_from(host).is_ok()
        }
        (Some(_), Some(_)) => false,
    }
}
