//! Tells a browser's request for another web site from all other requests.

use std::net::IpAddr;

use axum::http::{
    header::{HOST, ORIGIN},
    request::Parts,
    uri::Authority,
};

use crate::protocol::Problem;

fn header<'a>(request: &'a Parts, name: &str) -> Option<&'a str> {
    request.headers.get(name).map(|value| value.to_str().unwrap_or("?"))
}

fn authority(request: &Parts) -> Option<&str> {
    request.uri.authority().map(Authority::as_str).or_else(|| header(request, HOST.as_str()))
}

/// Other programs send neither of these headers. `Origin` is for browsers and addresses without `Sec-Fetch-Site`.
pub(super) fn check_site(request: &Parts) -> Result<(), Problem> {
    let is_own = match (header(request, "sec-fetch-site"), header(request, ORIGIN.as_str())) {
        (Some(site), _) => matches!(site, "same-origin" | "none"),
        (None, Some(origin)) => {
            origin.split_once("://").is_some_and(|(_, site)| Some(site) == authority(request))
        }
        (None, None) => true,
    };
    if is_own {
        Ok(())
    } else {
        Err(Problem::forbidden(
            "requests from other web sites are refused; a proxy must pass on the browser's header `Host` with its port: in nginx, `proxy_set_header Host $http_host`",
        ))
    }
}

/// A web site can point its own DNS name at 127.0.0.1. The browser then takes this server for that site.
pub(super) fn check_host(request: &Parts) -> Result<(), Problem> {
    let is_own = |authority: Authority| {
        let host = authority.host().trim_matches(['[', ']']);
        host.eq_ignore_ascii_case("localhost") || host.parse::<IpAddr>().is_ok()
    };
    match authority(request).is_none_or(|text| text.parse().is_ok_and(is_own)) {
        true => Ok(()),
        false => Err(Problem::forbidden(
            "this server has no credentials, so it answers only to `localhost` and IP addresses. A proxy must pass on the client's header `Host`: in nginx, `proxy_set_header Host $http_host`. For other host names, start the server with --tokens, or with --without-credentials, which opens it to all who can reach it",
        )),
    }
}
