//! schemathesis makes requests from `/openapi.json`, and checks each answer against it.
#![allow(clippy::print_stdout, reason = "the summary says how much was tried")]

use std::time::Duration;

use cerrojo_testbed::Process;
use libtest_mimic::Trial;

use crate::support::{ALL, Files, command, entry, long, needing, repository, serve};

const PACKAGES: &str = "target/peers/python";
const SETTINGS: &str = "crates/cerrojo-cli/tests/serve/openapi";
/// A phase prints nothing until it ends.
const SILENCE_MAX: Duration = Duration::from_secs(1200);

pub(crate) fn tests() -> Vec<Trial> {
    let package = repository(PACKAGES).join("schemathesis/__init__.py");
    long([needing(&["python3", package.to_str().unwrap()], schemathesis_finds_nothing)])
}

fn schemathesis_finds_nothing() {
    let (files, settings) = (Files::new(), repository(SETTINGS));
    let (server, _) = serve(&["--tokens", &files.put("clients.toml", entry("app-1", &[""], ALL))]);
    let mut python = command("python3");
    python.current_dir(files.folder()).env("PYTHONPATH", repository(PACKAGES));
    python
        .arg(settings.join("run.py"))
        .arg("--config-file")
        .arg(settings.join("schemathesis.toml"));
    python.args(["run", &format!("{}/openapi.json", server.url()), "--no-color"]);
    python.args(["--header", "Authorization: Bearer app-1", "--checks", "all", "--seed", "1"]);
    python.args(["--max-examples", "300"]);
    let mut python = Process::spawn(&mut python).unwrap();
    let report = python.rest(SILENCE_MAX).unwrap().join("\n");
    assert!(python.wait(SILENCE_MAX).unwrap().success(), "{report}");
    println!("schemathesis: {}", report.split_once("Test cases:").unwrap().1.trim());
}
