//! The service behind the proxy, as its URL names it.

use std::{fmt, str::FromStr};

use hyper::{Uri, http::uri::Authority};

/// The URL of a service: `http://HOST[:PORT][/PREFIX]`, or the same with `https`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Target {
    pub(super) is_tls: bool,
    pub(super) authority: Authority,
    prefix: String,
    pub(super) requires_length: bool,
    pub(super) asks_to_close: bool,
}

impl Target {
    /// Takes an answer that has neither a length nor chunks for a broken one.
    ///
    /// Without TLS, such an answer ends with its connection. Nobody can then tell its end from a break.
    #[must_use]
    pub fn requiring_length(self) -> Self {
        Self { requires_length: true, ..self }
    }

    /// Sends `Connection: close`, for a service that gives its answers no length and no chunks, and keeps the connection open.
    ///
    /// Other services may then leave out their chunks, so that a break looks like the end of an answer.
    #[must_use]
    pub fn asking_to_close(self) -> Self {
        Self { asks_to_close: true, ..self }
    }

    /// The host, without the brackets of an IPv6 address.
    #[must_use]
    pub fn host(&self) -> &str {
        self.authority.host().trim_matches(['[', ']'])
    }

    /// The port, or the scheme's usual one.
    #[must_use]
    pub fn port(&self) -> u16 {
        self.authority.port_u16().unwrap_or(if self.is_tls { 443 } else { 80 })
    }

    /// What stands before the path of each request; empty, or with a first slash and without a last.
    #[must_use]
    pub fn prefix(&self) -> &str {
        &self.prefix
    }

    /// The proxy's path for a URL or a path of the service.
    pub(super) fn path_in<'a>(&self, location: &'a str) -> Option<&'a str> {
        let path = location
            .strip_prefix(&self.to_string())
            .or_else(|| location.strip_prefix(&self.prefix));
        // With two slashes, it would name a host.
        path.filter(|path| path.starts_with('/') && !path.starts_with("//"))
    }
}

/// The error does not repeat the text, which may contain a password.
impl FromStr for Target {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let no_url = "write the service's URL, such as http://127.0.0.1:8080";
        let is_around = |c: char| c.is_whitespace() || matches!(c, '"' | '\'' | '\u{feff}');
        let uri: Uri = text.trim_matches(is_around).parse().map_err(|_| no_url)?;
        let (Some(scheme @ ("http" | "https")), Some(authority)) =
            (uri.scheme_str(), uri.authority())
        else {
            return Err(no_url);
        };
        if authority.as_str().contains('@') || text.contains(['?', '#']) {
            return Err(
                "the URL cannot have a user, a query or a fragment: clients send their own",
            );
        }
        let has_port = authority.as_str() != authority.host();
        if authority.host().is_empty() || has_port && authority.port_u16().unwrap_or(0) == 0 {
            return Err(no_url);
        }
        let prefix = uri.path().trim_end_matches('/').to_owned();
        Ok(Self {
            requires_length: false,
            asks_to_close: false,
            is_tls: scheme == "https",
            authority: authority.clone(),
            prefix,
        })
    }
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scheme = if self.is_tls { "https" } else { "http" };
        write!(f, "{scheme}://{}{}", self.authority, self.prefix)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_is_read_as_people_save_it() {
        for (text, shown, host, port) in [
            ("\u{feff}\"http://a:81/\"\r\n", "http://a:81", "a", 81),
            ("https://[::1]/v1/", "https://[::1]/v1", "::1", 443),
        ] {
            let target: Target = text.parse().unwrap();
            assert_eq!((&*target.to_string(), target.host(), target.port()), (shown, host, port));
        }
    }

    #[test]
    fn what_is_no_url_of_a_service_is_refused() {
        let texts = ["", "a:80", "/a", "ftp://a", "http://u:p@a", "http://a?b", "http://a:99999"];
        for text in texts.into_iter().chain(["http://a:0", "http://a:", "http://:80", "http://a#b"])
        {
            assert!(text.parse::<Target>().is_err(), "{text}");
        }
    }
}
