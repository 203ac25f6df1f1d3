//! A folder of its own with a store, and bounded runs of the binary on it.

use std::{
    ffi::OsStr,
    fs::{self, File},
    io::Write,
    os::{
        fd::OwnedFd,
        unix::{net::UnixStream, process::ExitStatusExt},
    },
    path::PathBuf,
    process::{Child, Command, ExitStatus, Stdio},
    time::{Duration, Instant},
};

use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use tempfile::TempDir;

/// The time limit of each wait. Only a failing test comes near it.
const LIMIT: Duration = Duration::from_secs(60);

/// A folder with a store and whatever else a test needs; removed at the end.
pub(crate) struct World {
    folder: TempDir,
    store: String,
}

/// The binary at work.
pub(crate) struct Running {
    child: Child,
    output: TempDir,
}

/// The result of a run.
#[derive(Debug)]
pub(crate) struct Finished {
    pub(crate) status: ExitStatus,
    pub(crate) stdout: String,
    pub(crate) stderr: String,
}

impl World {
    pub(crate) fn new() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let store = format!("local:{}", folder.path().join("store").display());
        Self { folder, store }
    }

    /// On the store that a URL names.
    pub(crate) fn on(store: String) -> Self {
        Self { folder: tempfile::tempdir().unwrap(), store }
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    pub(crate) fn store(&self) -> &str {
        &self.store
    }

    pub(crate) fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).unwrap_or_default()
    }

    pub(crate) fn touch(&self, name: &str) {
        drop(File::create(self.path(name)).unwrap());
    }

    /// Ready once the file is there.
    pub(crate) fn await_file(&self, name: &str) {
        eventually(name, || self.path(name).exists());
    }

    /// The binary, in this folder and on this store.
    pub(crate) fn command(&self) -> Command {
        self.prepare(Command::new(env!("CARGO_BIN_EXE_cerrojo")))
    }

    /// The binary, started by `env` with an option that sets its signals.
    pub(crate) fn command_with_signals(&self, option: &str) -> Command {
        let mut command = Command::new("env");
        command.args([option, env!("CARGO_BIN_EXE_cerrojo")]);
        self.prepare(command)
    }

    /// A command in this folder and with this store in its environment.
    pub(crate) fn prepare(&self, mut command: Command) -> Command {
        command.current_dir(self.folder.path()).env("CERROJO_STORE", self.store());
        for name in [
            "LOG",
            "LOCK",
            "LOCK_STORE",
            "LOCK_SHARE",
            "LOCK_HOLDERS",
            "LOCK_HOLDS",
            "TOKEN",
            "STORE_ID",
        ] {
            command.env_remove(format!("CERROJO_{name}"));
        }
        command.env_remove("COLUMNS");
        command.stdin(Stdio::null());
        command
    }

    /// The binary with these arguments, to its end.
    pub(crate) fn run<S: AsRef<OsStr>>(&self, arguments: &[S]) -> Finished {
        self.start(arguments).finish()
    }

    pub(crate) fn start<S: AsRef<OsStr>>(&self, arguments: &[S]) -> Running {
        let mut command = self.command();
        command.args(arguments);
        Running::start(command)
    }

    /// `cerrojo run` of a shell script.
    pub(crate) fn start_script(&self, options: &[&str], script: &str) -> Running {
        self.start(&[&["run"], options, &["--", "sh", "-c", script]].concat())
    }

    pub(crate) fn run_script(&self, options: &[&str], script: &str) -> Finished {
        self.start_script(options, script).finish()
    }

    /// Holds `name` until [`World::let_go`], from when this returns.
    pub(crate) fn hold(&self, name: &str) -> Running {
        let held = format!("held.{}", name.replace('/', "."));
        let script =
            format!("touch {held}; while [ -e {held} ] && [ ! -e let-go ]; do sleep 0.02; done");
        let running = self.start_script(&["--ttl", "10m", name], &script);
        self.await_file(&held);
        running
    }

    /// Starts a run whose command has the file `tag` until [`World::leave`]. The file says what the run holds.
    pub(crate) fn queue(&self, tag: &str, options: &[&str]) -> Running {
        self.start_script(options, &stay(tag))
    }

    /// Starts a run as [`World::queue`] does, and waits until its command runs.
    pub(crate) fn enter(&self, tag: &str, options: &[&str]) -> Running {
        let running = self.queue(tag, options);
        self.await_file(tag);
        running
    }

    /// Ends the command with this tag, and waits for its run.
    #[track_caller]
    pub(crate) fn leave(&self, tag: &str, running: Running) {
        fs::remove_file(self.path(tag)).unwrap();
        running.finish().assert_code(0);
    }

    /// The exit code of a run that does not wait.
    pub(crate) fn attempt(&self, options: &[&str]) -> i32 {
        self.run_script(&[options, &["-n"]].concat(), "true").code()
    }

    /// The objects that a command prints with `--json`.
    pub(crate) fn objects(&self, arguments: &[&str]) -> Vec<Value> {
        objects(&self.run(&[&["--json"], arguments].concat()).stdout)
    }

    pub(crate) fn let_go(&self) {
        self.touch("let-go");
    }
}

/// A test that fails leaves no holder behind.
impl Drop for World {
    fn drop(&mut self) {
        drop(File::create(self.path("let-go")));
    }
}

impl Running {
    pub(crate) fn start(mut command: Command) -> Self {
        let output = tempfile::tempdir().unwrap();
        // Files, not pipes: another process that has them open cannot block the read.
        command.stdout(File::create(output.path().join("stdout")).unwrap());
        command.stderr(File::create(output.path().join("stderr")).unwrap());
        Self { child: command.spawn().unwrap(), output }
    }

    /// Starts the command with the streams that the caller has set.
    pub(crate) fn start_as_it_is(mut command: Command) -> Self {
        let output = tempfile::tempdir().unwrap();
        for stream in ["stdout", "stderr"] {
            drop(File::create(output.path().join(stream)).unwrap());
        }
        Self { child: command.spawn().unwrap(), output }
    }

    pub(crate) fn id(&self) -> u32 {
        self.child.id()
    }

    /// Writes to its stdin, which stays open.
    pub(crate) fn write(&mut self, text: &str) {
        self.child.stdin.as_mut().unwrap().write_all(text.as_bytes()).unwrap();
    }

    /// Ends its stdin.
    pub(crate) fn hang_up(&mut self) {
        self.child.stdin = None;
    }

    pub(crate) fn signal(&self, signal: Signal) {
        kill_process(self.pid(), signal).unwrap();
    }

    pub(crate) fn is_running(&mut self) -> bool {
        self.child.try_wait().unwrap().is_none()
    }

    /// Whether the process has a handler for a signal.
    pub(crate) fn catches(&self, signal: Signal) -> bool {
        is_in("SigCgt:", self.id(), signal)
    }

    /// The process's stdout so far.
    pub(crate) fn told(&self) -> String {
        self.written("stdout")
    }

    /// The process's stderr so far.
    pub(crate) fn said(&self) -> String {
        self.written("stderr")
    }

    /// Ready once the process has said that it waits for a lock.
    pub(crate) fn waiting(self) -> Self {
        eventually("it waits", || self.said().contains("waiting for"));
        self
    }

    pub(crate) fn finish(mut self) -> Finished {
        let start = Instant::now();
        let status = loop {
            if let Some(status) = self.child.try_wait().unwrap() {
                break status;
            }
            assert!(start.elapsed() < LIMIT, "not done within {LIMIT:?}: {}", self.said());
            std::thread::sleep(Duration::from_millis(5));
        };
        Finished { status, stdout: self.written("stdout"), stderr: self.said() }
    }

    fn written(&self, stream: &str) -> String {
        fs::read_to_string(self.output.path().join(stream)).unwrap()
    }

    pub(crate) fn pid(&self) -> Pid {
        Pid::from_child(&self.child)
    }
}

/// Ends the process of a failed test, and its child: TERM is forwarded, KILL is not.
impl Drop for Running {
    fn drop(&mut self) {
        let done = |child: &mut Child| !matches!(child.try_wait(), Ok(None));
        if done(&mut self.child) {
            return;
        }
        let _ = kill_process(self.pid(), Signal::TERM);
        let start = Instant::now();
        while !done(&mut self.child) && start.elapsed() < Duration::from_secs(5) {
            std::thread::sleep(Duration::from_millis(5));
        }
        drop(self.child.kill());
        drop(self.child.wait());
    }
}

impl Finished {
    /// The code that a shell would say: 128 and more for a signal.
    pub(crate) fn code(&self) -> i32 {
        let by_signal = || self.status.signal().map(|signal| 128 + signal);
        self.status.code().or_else(by_signal).unwrap()
    }

    #[track_caller]
    pub(crate) fn assert_code(&self, code: i32) {
        assert_eq!(self.code(), code, "{self:?}");
    }
}

/// The script of [`World::queue`].
pub(crate) fn stay(tag: &str) -> String {
    format!(
        "echo $CERROJO_LOCK_SHARE > {tag}.new; mv {tag}.new {tag}; \
         while [ -e {tag} ] && [ ! -e let-go ]; do sleep 0.02; done"
    )
}

/// The JSON objects of all complete lines.
pub(crate) fn objects(text: &str) -> Vec<Value> {
    let lines = text.split_inclusive('\n').filter(|line| line.ends_with('\n'));
    lines.map(|line| serde_json::from_str(line).unwrap()).collect()
}

/// The output of a successful run.
#[track_caller]
pub(crate) fn answer(run: &Finished) -> Value {
    run.assert_code(0);
    serde_json::from_str(&run.stdout).unwrap_or_else(|error| panic!("{error}: {run:?}"))
}

/// A subcommand with the owner id in its environment.
pub(crate) fn as_owner(world: &World, owner: &str, arguments: &[&str]) -> Finished {
    let mut command = world.command();
    command.args(arguments).env("CERROJO_OWNER", owner);
    Running::start(command).finish()
}

/// A stream that takes nothing more until somebody reads.
pub(crate) fn full() -> (UnixStream, OwnedFd) {
    let (reader, mut writer) = UnixStream::pair().unwrap();
    writer.set_nonblocking(true).unwrap();
    while writer.write(&[b'.'; 1_024]).is_ok() {}
    while writer.write(b".").is_ok() {}
    writer.set_nonblocking(false).unwrap();
    (reader, writer.into())
}

/// Waits until the condition is true, and fails after [`LIMIT`].
#[track_caller]
pub(crate) fn eventually(what: &str, is_so: impl Fn() -> bool) {
    let start = Instant::now();
    while !is_so() {
        assert!(start.elapsed() < LIMIT, "{what}: not within {LIMIT:?}");
        std::thread::sleep(Duration::from_millis(5));
    }
}

/// Whether a signal is in one of a process's sets, by the name that `/proc/PID/status` has for it.
pub(crate) fn is_in(set: &str, id: u32, signal: Signal) -> bool {
    let status = fs::read_to_string(format!("/proc/{id}/status")).unwrap_or_default();
    let mask = status.lines().find_map(|line| line.strip_prefix(set)).unwrap_or("0");
    let mask = u64::from_str_radix(mask.trim(), 16).unwrap();
    mask >> (signal.as_raw() - 1) & 1 == 1
}

/// The fields of `/proc/PID/stat` from the third one on.
pub(crate) fn stat(id: u32) -> Option<Vec<String>> {
    let stat = fs::read_to_string(format!("/proc/{id}/stat")).ok()?;
    let (_, fields) = stat.rsplit_once(')')?;
    Some(fields.split_whitespace().map(str::to_owned).collect())
}

/// Whether a process has ended. Nobody may be there to reap one in the background, which then stays as a zombie.
pub(crate) fn is_gone(id: u32) -> bool {
    stat(id).is_none_or(|stat| stat[0] == "Z")
}
