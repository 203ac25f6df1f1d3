//! A folder with the files that docs/server/operations.md asks for.

use std::{fs, path::Path};

use cerrojo_testbed::{Certificates, temporary_folder};
use tempfile::TempDir;

/// Two bearer tokens, each with its SHA-256.
pub(crate) const FIRST: [&str; 2] =
    ["first", "a7937b64b8caa58f03721bb6bacf5c78cb235febe0e70b1b84cd99541461a08e"];
pub(crate) const SECOND: [&str; 2] =
    ["second", "16367aacb67a4a017c8da8ab95682ccb390863780f7114dda0a0e0c55644c7c4"];

pub(crate) struct Secrets(TempDir);

impl Secrets {
    /// With an embedded store, and the client [`FIRST`].
    pub(crate) fn new() -> Self {
        let secrets = Self(temporary_folder("secrets-").unwrap());
        let made = Certificates::new().unwrap();
        let files = [
            ("ca.crt", made.authority()),
            ("tls.crt", made.server()),
            ("tls.key", made.server_key()),
        ];
        for (name, file) in files {
            fs::copy(file, secrets.path(name)).unwrap();
        }
        secrets.write("store.url", &format!("local:{}\n", secrets.path("locks")));
        secrets.write("clients.toml", &clients(FIRST));
        secrets
    }

    pub(crate) fn folder(&self) -> &Path {
        self.0.path()
    }

    pub(crate) fn path(&self, name: &str) -> String {
        self.folder().join(name).display().to_string()
    }

    pub(crate) fn write(&self, name: &str, text: &str) {
        fs::write(self.path("unfinished"), text).unwrap();
        fs::rename(self.path("unfinished"), self.path(name)).unwrap();
    }
}

pub(crate) fn clients([name, sha256]: [&str; 2]) -> String {
    let rights = "prefixes = [\"\"]\nrights = [\"acquire\", \"look\", \"break\"]";
    format!("[[client]]\nname = \"{name}\"\nsha256 = \"{sha256}\"\n{rights}\n")
}
