//! Who sends a request, and what that client may do.
//!
//! The file of `--tokens` lists the clients, each by a bearer token or a name in its certificate. Requests that a browser sends
//! for another web site are refused, whatever their credentials.

use std::{
    collections::HashMap,
    net::IpAddr,
    path::{Path, PathBuf},
    sync::Arc,
};

use axum::http::{
    HeaderMap,
    header::{AUTHORIZATION, HOST, ORIGIN},
    request::Parts,
    uri::Authority,
};
use cerrojo::{LockName, Result};
use ring::digest::{SHA256, digest};
use serde::{Deserialize, Serialize};
use toml::Spanned;
use x509_cert::{
    Certificate,
    der::{Decode, oid::db::rfc4519::CN},
    ext::pkix::{SubjectAltName, name::GeneralName},
};

use crate::{
    files::{self, Contents},
    mutex::Mutex,
    protocol::Problem,
    settings::{Settings, invalid},
};

#[derive(Debug)]
pub(crate) struct Access {
    /// `None`: everybody has all rights.
    listed: Option<Listed>,
    /// Whether the server has no protection but its loopback address.
    is_for_this_machine: bool,
}

#[derive(Debug)]
struct Listed {
    path: PathBuf,
    first: Contents,
    clients: Mutex<Arc<Clients>>,
}

/// What a request shows of its sender.
#[derive(Debug)]
pub(crate) struct Credentials {
    /// The hash of the bearer token. `Some(None)`: the header has another form.
    bearer: Option<Option<Hash>>,
    /// The names of the verified client certificate.
    certificate: Arc<[String]>,
    address: Arc<str>,
}

impl Credentials {
    pub(crate) fn of(headers: &HeaderMap, certificate: Arc<[String]>, address: Arc<str>) -> Self {
        let bearer = headers.get(AUTHORIZATION).map(|header| {
            let (scheme, bearer) = header.to_str().ok()?.split_once(' ')?;
            scheme.eq_ignore_ascii_case("bearer").then(|| hash(bearer.trim()))
        });
        Self { bearer, certificate, address }
    }
}

impl Access {
    pub(crate) fn load(settings: &Settings) -> Result<Self> {
        let listed = settings.tokens.clone().map(|path| -> Result<_> {
            let first = Contents::of(std::slice::from_ref(&path));
            Ok(Listed { clients: Mutex::new(Arc::new(Clients::read(&path)?)), path, first })
        });
        let is_for_this_machine =
            listed.is_none() && !settings.without_credentials && settings.tls.is_none();
        Ok(Self { listed: listed.transpose()?, is_for_this_machine })
    }

    pub(crate) async fn watch_file(&self) {
        let Some(Listed { path, first, clients }) = &self.listed else { return };
        let paths = [path.clone()];
        let load =
            || std::future::ready(Clients::read(path).map(|new| *clients.lock() = new.into()));
        files::watch("tokens", first.clone(), move || Contents::of(&paths), load).await;
    }

    /// Refuses what a browser sends for another web site, with the user's address or certificate.
    pub(crate) fn check_origin(&self, request: &Parts) -> Result<(), Problem> {
        if self.is_for_this_machine {
            check_host(request)?;
        }
        check_site(request)
    }

    /// A bearer token counts before a certificate, which may be a proxy's.
    pub(crate) fn client(&self, shown: &Credentials) -> Result<Arc<Client>, Problem> {
        let Some(listed) = &self.listed else {
            return Ok(Arc::new(Client::with_all_rights(Arc::clone(&shown.address))));
        };
        let clients = Arc::clone(&listed.clients.lock());
        let (client, why) = match &shown.bearer {
            Some(Some(hash)) => (clients.by_hash(hash), "the bearer token is not known"),
            Some(None) => (None, "the header must be `Authorization: Bearer ...`"),
            None if shown.certificate.is_empty() => (None, "the request needs a bearer token"),
            None => (clients.by_names(&shown.certificate), "the client certificate is not listed"),
        };
        client.ok_or_else(|| Problem::unauthenticated(why))
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(rename_all = "lowercase")]
pub(crate) enum Right {
    Acquire,
    Look,
    Break,
}

#[derive(Debug)]
pub(crate) struct Client {
    pub(crate) name: Arc<str>,
    pub(crate) rights: Vec<Right>,
    /// The prefixes are sorted, and none begins with another.
    pub(crate) prefixes: Vec<String>,
}

impl Client {
    pub(crate) fn new(name: Arc<str>, rights: Vec<Right>, mut prefixes: Vec<String>) -> Self {
        prefixes.sort_unstable();
        prefixes.dedup_by(|later, earlier| later.starts_with(earlier.as_str()));
        Self { name, rights, prefixes }
    }

    pub(crate) fn with_all_rights(name: Arc<str>) -> Self {
        Self::new(name, vec![Right::Acquire, Right::Look, Right::Break], vec![String::new()])
    }

    pub(crate) fn may(&self, right: Right, name: &str) -> bool {
        self.rights.contains(&right) && self.prefixes.iter().any(|it| name.starts_with(it.as_str()))
    }

    pub(crate) fn check_right(&self, right: Right) -> Result<(), Problem> {
        let word = match right {
            _ if self.rights.contains(&right) => return Ok(()),
            Right::Acquire => "acquire",
            Right::Look => "look",
            Right::Break => "break",
        };
        Err(Problem::forbidden(format!("the client `{}` lacks the right `{word}`", self.name)))
    }

    pub(crate) fn check(&self, right: Right, name: &LockName) -> Result<(), Problem> {
        self.check_right(right)?;
        match self.may(right, name.as_str()) {
            true => Ok(()),
            false => Err(self.outside(&format!("`{name}`"))),
        }
    }

    pub(crate) fn check_all_names(&self, right: Right) -> Result<(), Problem> {
        self.check_right(right)?;
        if self.may(right, "") { Ok(()) } else { Err(self.outside("all names")) }
    }

    fn outside(&self, what: &str) -> Problem {
        let Self { name, prefixes, .. } = self;
        Problem::forbidden(format!(
            "the client `{name}` may not use {what}: its prefixes are {prefixes:?}"
        ))
    }

    /// The prefixes of the names that start with `wanted` and that this client may use, in order.
    pub(crate) fn prefixes_within<'a>(&'a self, wanted: &'a str) -> impl Iterator<Item = &'a str> {
        self.prefixes.iter().filter_map(move |own| match own.starts_with(wanted) {
            true => Some(own.as_str()),
            false => wanted.starts_with(own.as_str()).then_some(wanted),
        })
    }
}

/// The SHA-256 of a bearer token, in hexadecimal digits. The time to compare hashes tells nothing about the token.
type Hash = String;

fn hash(bearer: &str) -> Hash {
    digest(&SHA256, bearer.as_bytes()).as_ref().iter().map(|byte| format!("{byte:02x}")).collect()
}

/// The file of `--tokens`. No error repeats a line of it: somebody may have pasted a bearer token there.
#[derive(Debug, Default)]
struct Clients {
    by_hash: HashMap<Hash, Arc<Client>>,
    by_certificate: HashMap<String, Arc<Client>>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct File {
    /// Required, so that a file that is just being written locks nobody out.
    client: Option<Vec<Spanned<Entry>>>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Entry {
    name: String,
    sha256: Option<String>,
    certificate: Option<String>,
    prefixes: Vec<String>,
    rights: Vec<Right>,
}

impl Clients {
    fn read(path: &Path) -> Result<Self> {
        let text = files::read_text(path)?;
        Self::parse(&text).map_err(|(at, why)| {
            let line = text.bytes().take(at).filter(|byte| *byte == b'\n').count() + 1;
            invalid(format!("{}, line {line}: {}", path.display(), why.trim_end()))
        })
    }

    /// An error comes with its byte offset in the text.
    fn parse(text: &str) -> Result<Self, (usize, String)> {
        let file: File = toml::from_str(text).map_err(|error| {
            (error.span().map_or(0, |span| span.start), error.message().to_owned())
        })?;
        let none = "there is no [[client]]: add one, or write `client = []` to allow nobody";
        let mut clients = Self::default();
        for entry in file.client.ok_or((0, none.to_owned()))? {
            let at = entry.span().start;
            clients.add(entry.into_inner()).map_err(|why| (at, why))?;
        }
        Ok(clients)
    }

    fn add(&mut self, entry: Entry) -> Result<(), String> {
        let Entry { name, sha256, certificate, prefixes, rights } = entry;
        if name.trim().is_empty() || name.contains(char::is_control) {
            return Err("`name` must be a text without control characters".to_owned());
        }
        for prefix in prefixes.iter().filter(|prefix| !prefix.is_empty()) {
            prefix.parse::<LockName>().map_err(|why| format!("a prefix is wrong: {why}"))?;
        }
        let (table, key) = match (sha256, certificate) {
            (Some(sha256), None) => (&mut self.by_hash, checked_hash(&sha256)?),
            (None, Some(name)) => (&mut self.by_certificate, name.trim().to_owned()),
            _ => return Err("a client needs either `sha256` or `certificate`".to_owned()),
        };
        match table.insert(key, Arc::new(Client::new(name.into(), rights, prefixes))) {
            Some(other) => Err(format!("the client `{}` has the same credentials", other.name)),
            None => Ok(()),
        }
    }

    fn by_hash(&self, hash: &Hash) -> Option<Arc<Client>> {
        self.by_hash.get(hash).cloned()
    }

    fn by_names(&self, names: &[String]) -> Option<Arc<Client>> {
        names.iter().find_map(|name| self.by_certificate.get(name)).cloned()
    }
}

fn checked_hash(text: &str) -> Result<Hash, String> {
    let text = text.trim().to_ascii_lowercase();
    if text.len() != 64 || !text.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        return Err("`sha256` must be the 64 hexadecimal digits that sha256sum prints".to_owned());
    }
    match text == hash("") {
        true => Err("`sha256` is the hash of an empty text: was a variable not set?".to_owned()),
        false => Ok(text),
    }
}

/// The DNS names and URIs of a certificate that TLS has verified, and then its common names.
pub(crate) fn certificate_names(der: &[u8]) -> Vec<String> {
    let Ok(certificate) = Certificate::from_der(der) else { return Vec::new() };
    let signed = certificate.tbs_certificate();
    let alternatives = signed.get_extension::<SubjectAltName>().ok().flatten();
    let alternatives = alternatives.into_iter().flat_map(|(_, names)| names.0);
    let alternatives = alternatives.filter_map(|name| match name {
        GeneralName::DnsName(name) | GeneralName::UniformResourceIdentifier(name) => {
            Some(name.to_string())
        }
        _ => None,
    });
    let common = signed.subject().iter().filter(|part| part.oid == CN);
    let common = common.filter_map(|part| String::from_utf8(part.value.value().to_vec()).ok());
    alternatives.chain(common).collect()
}

fn header<'a>(request: &'a Parts, name: &str) -> Option<&'a str> {
    request.headers.get(name).map(|value| value.to_str().unwrap_or("?"))
}

fn authority(request: &Parts) -> Option<&str> {
    request.uri.authority().map(Authority::as_str).or_else(|| header(request, HOST.as_str()))
}

/// Refuses a request of another web site. Only browsers send these headers. `Origin` decides if `Sec-Fetch-Site` is missing.
fn check_site(request: &Parts) -> Result<(), Problem> {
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
fn check_host(request: &Parts) -> Result<(), Problem> {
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_listing_covers_each_allowed_name_once() {
        let prefixes = ["b/", "a/x", "a/", "b/"].map(str::to_owned).to_vec();
        let client = Client::new("c".into(), vec![Right::Look], prefixes);
        let within = |wanted| client.prefixes_within(wanted).collect::<Vec<_>>();
        assert_eq!(within(""), ["a/", "b/"]);
        assert_eq!(within("a"), ["a/"]);
        assert_eq!(within("a/xy"), ["a/xy"]);
        assert!(within("c").is_empty());
    }
}
