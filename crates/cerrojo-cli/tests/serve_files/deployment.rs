//! The unit, the Dockerfile and the manifests of deploy/.

mod docker;
mod kubernetes;
mod systemd;

use cerrojo_tests::lock_server::LockServer;
use libtest_mimic::Trial;
use serde_json::json;

use crate::{
    api::Api,
    programs::cerrojo,
    secrets::{FIRST, Secrets},
};

pub(crate) fn tests() -> Vec<Trial> {
    [systemd::tests(), docker::tests(), kubernetes::tests()].into_iter().flatten().collect()
}

/// Starts a file's arguments, with the folder of `secrets` for /etc/cerrojo and with a free port.
fn start(arguments: &[&str], secrets: &Secrets) -> (LockServer, Api) {
    let arguments = arguments.strip_prefix(&["--json"]).unwrap_or(arguments);
    let here =
        |word: &&str| word.replace("/etc/cerrojo/", &secrets.path("")).replace(":7420", ":0");
    let words: Vec<_> = arguments.strip_prefix(&["serve"]).unwrap().iter().map(here).collect();
    let server = LockServer::start(cerrojo(), &Vec::from_iter(words.iter().map(String::as_str)));
    let server = server.unwrap();
    assert!(server.url().starts_with("https://0.0.0.0:"), "{}", server.url());
    let api = Api::with_tls(&server, secrets);
    (server, api)
}

/// It grants a lock to a known client only, and ends well on TERM.
fn assert_serves(arguments: &[&str]) {
    let secrets = Secrets::new();
    let (mut server, api) = start(arguments, &secrets);
    let request = json!({"name": "report"});
    assert_eq!(api.post("/v1/acquire", &request)["kind"], "unauthenticated");
    assert!(api.bearer(FIRST[0]).post("/v1/acquire", &request)["token"].is_string());
    assert!(server.terminate().unwrap().success());
}
