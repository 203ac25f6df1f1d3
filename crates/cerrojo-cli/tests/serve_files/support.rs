//! Runs the server and other programs, and ignores a test if a program that it needs is missing.

use std::{
    any::type_name_of_val,
    env, fs,
    path::{Path, PathBuf},
    process::Command,
};

use cerrojo_testbed::{Certificates, need, temporary_folder};
use cerrojo_tests::lock_server::LockServer;
use libtest_mimic::Trial;
use serde_json::Value;
use tempfile::TempDir;

/// Two bearer tokens, each with its SHA-256.
pub(crate) const FIRST: [&str; 2] =
    ["first", "a7937b64b8caa58f03721bb6bacf5c78cb235febe0e70b1b84cd99541461a08e"];
pub(crate) const SECOND: [&str; 2] =
    ["second", "16367aacb67a4a017c8da8ab95682ccb390863780f7114dda0a0e0c55644c7c4"];

/// What a test needs.
#[derive(Clone, Copy)]
pub(crate) enum Needed {
    /// A program that `cargo xtask test` installs.
    Program(&'static str),
    /// A file that `cargo xtask test` puts below the repository.
    File(&'static str),
    /// A file that `cargo xtask test` takes from conda-forge if it finds micromamba. `cargo xtask ci` fails without it.
    CondaForge(&'static str),
    /// A file below the repository that only the long tests make.
    Optional(&'static str),
}

impl Needed {
    /// The name, if its tests are to be ignored.
    fn missing(self) -> Option<&'static str> {
        let is_required = env::var_os("CERROJO_TEST_REQUIRE").is_some();
        match self {
            Self::Program(name) => need(name).is_ignored().then_some(name),
            Self::File(path) => (!is_required && !repository(path).exists()).then_some(path),
            Self::CondaForge(path) => (!repository("target/programs/conda").join(path).exists())
                .then_some(
                    "tools from conda-forge: install micromamba, and run `cargo xtask test`",
                ),
            Self::Optional(path) => (!repository(path).exists()).then_some(path),
        }
    }
}

pub(crate) fn test(needs: &[Needed], proof: impl FnOnce() + Send + 'static) -> Trial {
    named(type_name_of_val(&proof).trim_start_matches("serve_files::"), needs, proof)
}

pub(crate) fn named(name: &str, needs: &[Needed], proof: impl FnOnce() + Send + 'static) -> Trial {
    let test = Trial::test(name, || {
        proof();
        Ok(())
    });
    match needs.iter().chain([&Needed::Program("curl")]).find_map(|needed| needed.missing()) {
        Some(name) => test.with_kind(format!("no {name}")).with_ignored_flag(true),
        None => test,
    }
}

pub(crate) fn cerrojo() -> &'static Path {
    Path::new(env!("CARGO_BIN_EXE_cerrojo"))
}

pub(crate) fn repository(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2).unwrap().join(path)
}

pub(crate) fn read(path: &str) -> String {
    fs::read_to_string(repository(path)).unwrap()
}

/// Runs a command that must succeed. Returns its stdout and then its stderr.
pub(crate) fn run(command: &mut Command) -> String {
    let output = command.output().unwrap_or_else(|error| panic!("{command:?}: {error}"));
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert!(output.status.success(), "{command:?}: {}\n{text}", output.status);
    text
}

/// A folder with the files that docs/server/operations.md#deployment asks for.
pub(crate) struct Secrets(TempDir);

impl Secrets {
    /// The files name an embedded store, and the client [`FIRST`].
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

/// Asks a server with curl.
pub(crate) struct Api {
    url: String,
    options: Vec<String>,
}

/// A server without TLS and credentials.
pub(crate) fn serve(arguments: &[&str]) -> (LockServer, Api) {
    let server = LockServer::start(cerrojo(), arguments).unwrap();
    let api = Api { url: server.url().to_owned(), options: Vec::new() };
    (server, api)
}

impl Api {
    pub(crate) fn with_tls(server: &LockServer, secrets: &Secrets) -> Self {
        let url = server.url().replace("0.0.0.0", "127.0.0.1");
        Self { url, options: vec!["--cacert".to_owned(), secrets.path("ca.crt")] }
    }

    pub(crate) fn bearer(&self, bearer: &str) -> Self {
        let header = ["--header".to_owned(), format!("Authorization: Bearer {bearer}")];
        Self { url: self.url.clone(), options: [&self.options[..], &header].concat() }
    }

    pub(crate) fn curl(&self, path: &str) -> Command {
        let mut curl = Command::new("curl");
        curl.args(["-sSN", "--noproxy", "*", "--max-time", "120"]).args(&self.options);
        curl.arg(format!("{}{path}", self.url));
        curl
    }

    pub(crate) fn status(&self, path: &str) -> String {
        run(self.curl(path).args(["--output", "/dev/null", "--write-out", "%{http_code}"]))
    }

    pub(crate) fn post(&self, path: &str, body: &Value) -> Value {
        json(self.curl(path).args(["--data", &body.to_string()]))
    }

    /// `GET` with a lock name.
    pub(crate) fn about(&self, path: &str, name: &str) -> Value {
        json(self.curl(path).args(["--get", "--data-urlencode", &format!("name={name}")]))
    }
}

fn json(curl: &mut Command) -> Value {
    let text = run(curl);
    serde_json::from_str(&text).unwrap_or_else(|error| panic!("{error}: {text}"))
}
