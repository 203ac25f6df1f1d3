//! The file of `--tokens`. No error repeats a line of it: somebody may have pasted a bearer token there.

use std::{collections::HashMap, path::Path, sync::Arc};

use cerrojo::{LockName, Result};
use ring::digest::{SHA256, digest};
use serde::Deserialize;
use toml::Spanned;

use super::client::{Client, Right};
use crate::{files, settings::invalid};

/// In hexadecimal digits. The time of a comparison tells nothing about the bearer token itself.
pub(super) type Hash = String;

pub(super) fn hash(bearer: &str) -> Hash {
    digest(&SHA256, bearer.as_bytes()).as_ref().iter().map(|byte| format!("{byte:02x}")).collect()
}

#[derive(Debug, Default)]
pub(super) struct Clients {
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
    pub(super) fn read(path: &Path) -> Result<Self> {
        let text = files::read_text(path)?;
        Self::parse(&text).map_err(|(at, why)| {
            let line = text.bytes().take(at).filter(|byte| *byte == b'\n').count() + 1;
            invalid(format!("{}, line {line}: {}", path.display(), why.trim_end()))
        })
    }

    /// An error has the byte at which it is.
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

    pub(super) fn by_hash(&self, hash: &Hash) -> Option<Arc<Client>> {
        self.by_hash.get(hash).cloned()
    }

    pub(super) fn by_names(&self, names: &[String]) -> Option<Arc<Client>> {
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
