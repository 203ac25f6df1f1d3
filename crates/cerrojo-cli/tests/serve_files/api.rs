//! Asks a server with curl.

use std::process::Command;

use cerrojo_tests::lock_server::LockServer;
use serde_json::Value;

use crate::{
    programs::{cerrojo, run},
    secrets::Secrets,
};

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
