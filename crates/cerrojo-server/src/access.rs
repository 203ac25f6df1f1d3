//! Who sends a request, and what that client may do.

pub(crate) mod certificate;
mod client;
mod file;
mod origin;

use std::{path::PathBuf, sync::Arc};

use axum::http::{HeaderMap, header::AUTHORIZATION, request::Parts};
use cerrojo::Result;

pub(crate) use self::client::{Client, Right};
use self::file::Clients;
use crate::{
    files::{self, Contents},
    mutex::Mutex,
    protocol::Problem,
    settings::Settings,
};

#[derive(Debug)]
pub(crate) struct Access {
    /// `None`: everybody has all rights.
    listed: Option<Listed>,
    /// Whether only its address protects the server.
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
    bearer: Option<Option<file::Hash>>,
    /// The names of the verified client certificate.
    certificate: Arc<[String]>,
    address: Arc<str>,
}

impl Credentials {
    pub(crate) fn of(headers: &HeaderMap, certificate: Arc<[String]>, address: Arc<str>) -> Self {
        let bearer = headers.get(AUTHORIZATION).map(|header| {
            let (scheme, bearer) = header.to_str().ok()?.split_once(' ')?;
            scheme.eq_ignore_ascii_case("bearer").then(|| file::hash(bearer.trim()))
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
            origin::check_host(request)?;
        }
        origin::check_site(request)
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
