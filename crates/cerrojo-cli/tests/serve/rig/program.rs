//! The program under test: as a server, and as a command beside it.

use std::{env, ffi::OsStr, fs, path::Path, process::Command};

use cerrojo_tests::lock_server::{Launch, LockServer};
use serde_json::Value;

use super::{Client, until};

pub(super) const PROGRAM: &str = env!("CARGO_BIN_EXE_cerrojo");

pub(crate) fn launch(arguments: &[&str]) -> Launch {
    LockServer::launch(Path::new(PROGRAM), arguments)
}

pub(crate) fn serve(arguments: &[&str]) -> (LockServer, Client) {
    let server = launch(arguments).start().unwrap();
    let client = Client::of(&server);
    (server, client)
}

pub(crate) fn serve_on(store: &str) -> (LockServer, Client) {
    serve(&["--store", store])
}

/// A second server on the same store.
pub(crate) fn beside(server: &LockServer) -> (LockServer, Client) {
    serve_on(server.store().unwrap())
}

/// The exit status and the message of a server that must not start.
#[track_caller]
pub(crate) fn refusal(arguments: &[&str]) -> String {
    let message = launch(arguments).plain().start().unwrap_err().to_string();
    assert!(!message.contains("exit status: 0") && !message.contains("panicked"), "{message}");
    message
}

/// Any program, without the caller's settings for Cerrojo and for proxies.
pub(crate) fn command(program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new(program);
    for (name, _) in env::vars_os() {
        let upper = name.to_string_lossy().to_uppercase();
        if upper.starts_with("CERROJO_") || upper.ends_with("_PROXY") {
            command.env_remove(name);
        }
    }
    command
}

/// The command line on this store.
pub(crate) fn cerrojo(store: &str, arguments: &[&str]) -> Command {
    let mut command = command(PROGRAM);
    command.env("CERROJO_STORE", store).args(arguments);
    command
}

/// The complete lines of the log. All must be JSON.
pub(crate) fn logged(server: &LockServer) -> Vec<Value> {
    logged_in(&server.log_file())
}

pub(crate) fn logged_in(file: &Path) -> Vec<Value> {
    let log = String::from_utf8_lossy(&fs::read(file).unwrap()).into_owned();
    let lines = log.split_inclusive('\n').filter(|line| line.ends_with('\n'));
    lines.map(|line| serde_json::from_str(line).unwrap_or_else(|_| panic!("{line}"))).collect()
}

/// The first line of the log for such a request with this outcome.
#[track_caller]
pub(crate) fn await_log(server: &LockServer, request: &str, outcome: &str) -> Value {
    let is_it = |line: &Value| line["request"] == request && line["outcome"] == outcome;
    until(&format!("{request} is logged as {outcome}"), || logged(server).iter().any(is_it));
    logged(server).into_iter().find(is_it).unwrap()
}
