//! Runs the program under test, with the files that it reads and the commands beside it.

use std::{env, ffi::OsStr, fs, path::Path, process::Command};

use cerrojo_testbed::{Process, temporary_folder};
use cerrojo_tests::{
    LONG,
    lock_server::{Launch, LockServer},
};
use serde_json::Value;
use tempfile::TempDir;

use super::{Answer, Client, until};

const PROGRAM: &str = env!("CARGO_BIN_EXE_cerrojo");
pub(crate) const ALL: &[&str] = &["acquire", "look", "break"];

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

/// An entry of the tokens file. The client's name is the bearer token's part before its first `-`.
pub(crate) fn entry(bearer: &str, prefixes: &[&str], rights: &[&str]) -> String {
    let hash = command("sh").args(["-c", "printf %s \"$0\" | sha256sum", bearer]).output().unwrap();
    let hash = String::from_utf8_lossy(&hash.stdout[..64]);
    let name = bearer.split('-').next().unwrap();
    format!(
        "[[client]]\nname = {name:?}\nsha256 = {hash:?}\nprefixes = {prefixes:?}\nrights = {rights:?}\n"
    )
}

/// A folder for the files that a server reads.
pub(crate) struct Files(TempDir);

impl Files {
    pub(crate) fn new() -> Self {
        Self(temporary_folder("serve-files-").unwrap())
    }

    pub(crate) fn folder(&self) -> &Path {
        self.0.path()
    }

    pub(crate) fn path(&self, name: &str) -> String {
        self.folder().join(name).display().to_string()
    }

    /// Replaces the file in one step, and returns its path.
    pub(crate) fn put(&self, name: &str, content: impl AsRef<[u8]>) -> String {
        fs::write(self.path("new"), content).unwrap();
        fs::rename(self.path("new"), self.path(name)).unwrap();
        self.path(name)
    }

    pub(crate) fn copy(&self, name: &str, source: &Path) -> String {
        self.put(name, fs::read(source).unwrap())
    }
}

/// Asks with curl, which speaks TLS. Returns the answer, or curl's message if there is none.
pub(crate) fn curl(url: &str, arguments: &[&str]) -> Result<Answer, String> {
    let mut curl = command("curl");
    curl.args(["--disable", "--silent", "--show-error", "--include", "--max-time", "40", url]);
    let output = curl.args(arguments).output().unwrap();
    match String::from_utf8_lossy(&output.stdout).split_once("\r\n\r\n") {
        Some((head, body)) => Ok(Answer::new(head, body)),
        None => Err(String::from_utf8_lossy(&output.stderr).into_owned()),
    }
}

/// A network namespace with nothing but a loopback device. There a server can have any port and address.
pub(crate) struct Namespace {
    first_process: Process,
    /// The working folder and the home of all that runs here.
    pub(crate) files: Files,
}

impl Namespace {
    pub(crate) const PROGRAMS: &[&str] = &["unshare", "nsenter", "ip", "curl", "openssl"];

    pub(crate) fn new() -> Self {
        let mut unshare = command("unshare");
        unshare.args(["--map-root-user", "--net", "sh", "-c"]).env("PATH", path());
        let first_process =
            Process::spawn(unshare.arg("ip link set lo up && echo up && exec cat")).unwrap();
        assert_eq!(first_process.line(LONG).unwrap(), "up");
        Self { first_process, files: Files::new() }
    }

    /// Starts one command of the shell, which is killed when the result is dropped.
    pub(crate) fn start(&self, line: &str) -> Process {
        Process::spawn(&mut self.shell(&format!("exec {line}"))).unwrap()
    }

    /// The output of a script that must succeed.
    #[track_caller]
    pub(crate) fn run(&self, script: &str) -> String {
        let output = self.shell(script).output().unwrap();
        assert!(output.status.success(), "{script}: {output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    fn shell(&self, script: &str) -> Command {
        let mut shell = command("nsenter");
        shell.args(["--target", &self.first_process.id().to_string()]);
        shell.args(["--user", "--net", "--preserve-credentials", "sh", "-ec", script]);
        shell.current_dir(self.files.folder()).env("HOME", self.files.folder());
        shell.env("PATH", path()).env_remove("XDG_STATE_HOME");
        shell
    }
}

/// A `PATH` that has the program under test, and the folder of `ip`.
fn path() -> String {
    let ours = Path::new(PROGRAM).parent().unwrap().display();
    format!("{ours}:{}:/usr/sbin", env::var("PATH").unwrap())
}
