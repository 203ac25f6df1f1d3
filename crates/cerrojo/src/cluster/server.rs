//! The address of the API server, and the proxy on the way to it.

use std::net::IpAddr;

use hyper::Uri;
use hyper_util::client::proxy::matcher::{Intercept, Matcher};
use serde_json::Value;

use super::{document::Fields, tls::Trust};
use crate::net::{url::Parsed, variables::Variables};

/// The extension of a cluster that is meant for exec plugins.
const FOR_PLUGINS: &str = "client.authentication.k8s.io/exec";

pub(super) struct Server {
    /// With the prefix of all paths, and no slash at its end. It has no secret.
    pub(super) url: String,
    pub(super) uri: Uri,
    /// `None` for `http://`.
    pub(super) trust: Option<Trust>,
    pub(super) proxy: Option<Proxy>,
    /// The cluster's settings for an exec plugin.
    pub(super) for_plugins: Option<Value>,
}

pub(super) struct Proxy {
    pub(super) way: Intercept,
    /// The field or variable that names the proxy. Messages show this, since the URL may have a password.
    pub(super) origin: String,
    /// `proxy-url` as it was written.
    pub(super) given: Option<String>,
}

impl Server {
    /// The server of a cluster, or the `chosen` one with the cluster's other settings.
    pub(super) fn of(
        cluster: &Fields,
        chosen: Option<&str>,
        user: &Fields,
        variables: &Variables,
    ) -> Parsed<Self> {
        let mut trust = Trust::of(cluster)?;
        let (given, origin) = match chosen {
            Some(chosen) => {
                // As in kubectl: the name was meant for the cluster's own server.
                trust.name = None;
                (chosen, "the option `server`".to_owned())
            }
            None => (cluster.required("server")?, cluster.field("server")),
        };
        let has_certificate =
            user.get("client-certificate").or(user.get("client-certificate-data")).is_some();
        let is_for_tls = trust.authorities.is_some() || trust.is_insecure || has_certificate;
        let (url, uri) =
            parse(given, if is_for_tls { "https" } else { "http" }).ok_or_else(|| {
                format!("{origin} must be like https://host:6443, with no login and no query")
            })?;
        let extensions = cluster.items("extensions")?;
        let for_plugins =
            extensions.iter().find(|it| it.get("name").is_some_and(|name| name == FOR_PLUGINS));
        Ok(Self {
            trust: url.starts_with("https:").then_some(trust),
            proxy: proxy(cluster, &uri, variables)?,
            for_plugins: for_plugins.and_then(|it| it.get("extension")).cloned(),
            url,
            uri,
        })
    }

    /// Whether credentials can be sent without showing them to the network.
    pub(super) fn is_private(&self) -> bool {
        self.trust.is_some() || is_loopback(&self.uri) && self.proxy.is_none()
    }
}

fn parse(given: &str, default_scheme: &str) -> Option<(String, Uri)> {
    let given = given.trim().trim_end_matches('/');
    let (scheme, rest) = given.split_once("://").unwrap_or((default_scheme, given));
    let url = format!("{}://{rest}", scheme.to_ascii_lowercase());
    let uri: Uri = url.parse().ok()?;
    let (host, authority) = (uri.host()?, uri.authority()?);
    // `Uri` takes a port that is no number for a missing one.
    let has_address = !host.is_empty() && (authority == host || uri.port_u16().is_some());
    let is_http = matches!(uri.scheme_str(), Some("http" | "https"));
    (is_http && has_address && !rest.contains(['@', '?', '#'])).then_some((url, uri))
}

fn is_loopback(uri: &Uri) -> bool {
    let host = uri.host().unwrap_or_default().trim_matches(['[', ']']);
    host.eq_ignore_ascii_case("localhost")
        || host.parse().is_ok_and(|address: IpAddr| address.to_canonical().is_loopback())
}

/// `proxy-url` always applies. `HTTPS_PROXY` applies neither to loopback nor to what `NO_PROXY` names.
fn proxy(cluster: &Fields, server: &Uri, variables: &Variables) -> Parsed<Option<Proxy>> {
    let given = cluster.text("proxy-url")?.map(str::to_owned);
    let (url, origin) = if let Some(url) = &given {
        (url.clone(), cluster.field("proxy-url"))
    } else if server.scheme_str() != Some("https") || is_loopback(server) {
        return Ok(None);
    } else {
        let exempt = variables.first(&["NO_PROXY", "no_proxy"])?.unwrap_or_default();
        match variables.first(&["HTTPS_PROXY", "https_proxy"])? {
            Some(url) if !is_exempt(server, &exempt) => (url, "HTTPS_PROXY".to_owned()),
            _ => return Ok(None),
        }
    };
    let way = Matcher::builder().all(url).build_lossy().intercept(server);
    let way = way.filter(|way| way.uri().scheme_str() == Some("http")).ok_or_else(|| {
        format!(
            "{origin} must be like http://host:3128, since SOCKS and https:// proxies are not \
             supported: name another proxy, or go through `kubectl proxy`"
        )
    })?;
    Ok(Some(Proxy { way, origin, given }))
}

/// Reads `NO_PROXY` as Go does. hyper's matcher knows domains, addresses and CIDR ranges, but no ports and wildcards.
fn is_exempt(server: &Uri, list: &str) -> bool {
    let port = format!(":{}", server.port_u16().unwrap_or(443));
    let host = server.host().unwrap_or_default();
    list.split(',').map(str::trim).any(|entry| {
        let is_address = entry.parse::<IpAddr>().is_ok();
        let name = entry.strip_suffix(&port).filter(|_| !is_address).unwrap_or(entry);
        let name = name.trim_start_matches('*').trim_matches(['[', ']']);
        // A leading dot means only the names below.
        let is_above = name.strip_prefix('.').is_some_and(|it| it.eq_ignore_ascii_case(host));
        let matcher = Matcher::builder().all("http://proxy").no(name).build_lossy();
        entry == "*" || !is_above && matcher.intercept(server).is_none()
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::document::tests::fields;

    fn server(cluster: &str, variables: &[(&str, &str)]) -> Parsed<Server> {
        let variables = Variables::of(variables.iter().copied());
        Server::of(&fields(cluster), None, &Fields::default(), &variables)
    }

    #[test]
    fn a_server_may_have_a_prefix_and_lack_a_scheme() {
        for (cluster, url, is_private) in [
            ("server: https://rancher/k8s/clusters/c-1/", "https://rancher/k8s/clusters/c-1", true),
            ("server: HTTPS://[::1]:6443", "https://[::1]:6443", true),
            ("{server: 'api:6443', certificate-authority: ca}", "https://api:6443", true),
            ("server: api:8080", "http://api:8080", false),
            ("server: http://127.0.0.1:8001", "http://127.0.0.1:8001", true),
            ("server: http://localhost.example", "http://localhost.example", false),
            ("{server: 'http://localhost', proxy-url: 'http://p'}", "http://localhost", false),
        ] {
            let server = server(cluster, &[]).unwrap();
            assert_eq!((server.url.as_str(), server.is_private()), (url, is_private));
        }
    }

    #[test]
    fn a_wrong_address_is_refused_and_not_shown() {
        for cluster in [
            "server: https://ann:hush@api",
            "server: https://api?token=hush",
            "server: https://api:hush",
            "server: ftp://hush",
            "{server: 'https://api', proxy-url: 'socks5://ann:hush@proxy'}",
            "{server: 'https://api', proxy-url: 'https://ann:hush@proxy'}",
        ] {
            let error = server(cluster, &[]).err().unwrap();
            assert!(error.contains("of the test must be") && !error.contains("hush"), "{error}");
        }
    }

    #[test]
    fn the_proxy_of_the_variables_applies_as_in_go() {
        for (host, exempt, is_used) in [
            ("api.example", "", true),
            ("localhost:6443", "", false),
            ("127.0.0.2", "", false),
            ("[::1]", "", false),
            ("10.96.0.1", "a, 10.96.0.0/12", false),
            ("10.96.0.1", "10.0.0.0/16", true),
            ("10.96.0.1", "*", false),
            ("[fd00::1]", "fd00::/8", false),
            ("[fd00::1]", "[fd00::1]:443", false),
            ("[fd00::1:443]", "fd00::1:443", false),
            ("api.example", "example", false),
            ("api.example", "*.example", false),
            ("api.example", ".api.example", true),
            ("api.example", "pi.example", true),
            ("api.example:6443", "API.example:6443", false),
            ("api.example:6443", "api.example:443", true),
        ] {
            let variables = [("https_proxy", "proxy:3128"), ("NO_PROXY", exempt)];
            let server = server(&format!("server: https://{host}"), &variables).unwrap();
            assert_eq!(server.proxy.is_some(), is_used, "{host} {exempt}");
        }
        let own = server("{server: 'https://[::1]', proxy-url: 'http://p'}", &[("NO_PROXY", "*")]);
        assert!(own.unwrap().proxy.is_some());
    }
}
