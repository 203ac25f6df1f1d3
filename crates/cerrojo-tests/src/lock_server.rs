//! A real `cerrojo serve`. All calls block and are bounded, so they fit async and sync tests.

use std::{
    env, fs, io,
    path::{Path, PathBuf},
    process::{Command, ExitStatus},
    time::Duration,
};

use cerrojo_testbed::{Port, Process, sweep_at_exit, temporary_folder};
use tempfile::TempDir;

/// How long a server may take to start or to end on a busy machine.
const LIMIT: Duration = Duration::from_secs(60);

/// How a [`LockServer`] is started.
#[derive(Clone, Debug)]
pub struct Launch {
    program: PathBuf,
    arguments: Vec<String>,
    variables: Vec<(String, String)>,
    /// The arguments of the shell's `ulimit`.
    limits: Vec<String>,
    is_json: bool,
}

impl Launch {
    /// Sets an environment variable. Of the caller's own, those that start with `CERROJO_` are left out.
    #[must_use]
    pub fn env(mut self, name: &str, value: &str) -> Self {
        self.variables.push((name.to_owned(), value.to_owned()));
        self
    }

    /// The server aborts if its heap and stacks need more.
    #[must_use]
    pub fn memory_cap(mut self, mebibytes: u64) -> Self {
        self.limits.push(format!("-d {}", mebibytes * 1024));
        self
    }

    /// Sets both the soft and the hard limit of open files.
    #[must_use]
    pub fn open_files(mut self, count: u64) -> Self {
        self.limits.push(format!("-n {count}"));
        self
    }

    /// Leaves out `--json`.
    #[must_use]
    pub fn plain(self) -> Self {
        Self { is_json: false, ..self }
    }

    /// Returns once the server has printed its URL. If it ends instead, the error has its status and its stderr.
    pub fn start(mut self) -> io::Result<LockServer> {
        sweep_at_exit()?;
        let folder = temporary_folder("lock-server-")?;
        if !self.has("--store") && !self.variables.iter().any(|(name, _)| name == "CERROJO_STORE") {
            let store = format!("local:{}", folder.path().join("locks").display());
            self.arguments.extend(["--store".to_owned(), store]);
        }
        let port = (!self.has("--listen")).then(Port::reserve).transpose()?;
        self.arguments.extend(port.iter().flat_map(|port| ["--listen".to_owned(), port.address()]));
        let (process, url) = self.spawn(folder.path())?;
        Ok(LockServer { process, url, launch: self, folder, _port: port })
    }

    fn has(&self, option: &str) -> bool {
        self.arguments.iter().any(|argument| argument.starts_with(option))
    }

    fn command(&self) -> Command {
        let limits: String =
            self.limits.iter().map(|limit| format!("ulimit {limit} && ")).collect();
        let mut command = Command::new("/bin/sh");
        // Tests that run in the background of a shell would pass on an ignored INT.
        let script = format!("{limits}exec env --default-signal=INT \"$@\"");
        command.args(["-c", &script, "lock-server"]).arg(&self.program);
        command.args(self.is_json.then_some("--json")).arg("serve").args(&self.arguments);
        for (name, _) in env::vars_os() {
            if name.to_string_lossy().starts_with("CERROJO_") {
                command.env_remove(name);
            }
        }
        command.envs(self.variables.iter().cloned());
        command
    }

    fn spawn(&self, folder: &Path) -> io::Result<(Process, String)> {
        let log = fs::File::options().create(true).append(true).open(log_in(folder))?;
        let mut process = Process::spawn(self.command().stderr(log))?;
        let line = process.line(LIMIT);
        if let Some(url) = line.as_deref().ok().and_then(url_in) {
            return Ok((process, url.to_owned()));
        }
        let status = process.kill_after(Duration::from_secs(5))?;
        let log = fs::read_to_string(log_in(folder))?;
        Err(io::Error::other(format!("the server printed no URL ({line:?}), {status}: {log}")))
    }
}

/// A running `cerrojo --json serve`, killed when dropped.
///
/// Without `--listen` it gets a port of 127.0.0.1 that stays its own while it is down. Without `--store` or
/// `--store-file` it gets an embedded store of its own.
#[derive(Debug)]
pub struct LockServer {
    process: Process,
    url: String,
    launch: Launch,
    folder: TempDir,
    _port: Option<Port>,
}

impl LockServer {
    /// Starts `program` with these arguments after `serve`. See [`Launch::start`].
    pub fn start(program: &Path, arguments: &[&str]) -> io::Result<Self> {
        Self::launch(program, arguments).start()
    }

    /// As [`start`](Self::start), but returns a builder for further settings.
    pub fn launch(program: &Path, arguments: &[&str]) -> Launch {
        Launch {
            program: program.to_owned(),
            arguments: arguments.iter().map(|&argument| argument.to_owned()).collect(),
            variables: Vec::new(),
            limits: Vec::new(),
            is_json: true,
        }
    }

    /// Such as `http://127.0.0.1:7420`.
    pub fn url(&self) -> &str {
        &self.url
    }

    /// Such as `127.0.0.1:7420`.
    pub fn address(&self) -> &str {
        self.url.split_once("://").map_or(&self.url, |(_, address)| address)
    }

    /// The URL after `--store`, for a second server or a command on the same store.
    pub fn store(&self) -> Option<&str> {
        let mut arguments = self.launch.arguments.iter().map(String::as_str);
        arguments.find(|&argument| argument == "--store").and_then(|_| arguments.next())
    }

    pub fn pid(&self) -> u32 {
        self.process.id()
    }

    pub fn log_file(&self) -> PathBuf {
        log_in(self.folder.path())
    }

    /// The server's stderr so far, also from before a restart.
    pub fn log(&self) -> String {
        String::from_utf8_lossy(&fs::read(self.log_file()).unwrap_or_default()).into_owned()
    }

    /// Sends SIGKILL, and waits for the end.
    pub fn kill(&mut self) -> io::Result<ExitStatus> {
        self.process.kill()
    }

    /// Sends SIGTERM, and waits for the end.
    pub fn terminate(&mut self) -> io::Result<ExitStatus> {
        self.ask_to_end()?;
        self.wait()
    }

    /// Only sends SIGTERM.
    pub fn ask_to_end(&self) -> io::Result<()> {
        self.process.terminate()
    }

    /// Waits for the end.
    pub fn wait(&mut self) -> io::Result<ExitStatus> {
        self.process.wait(LIMIT)
    }

    /// Sends SIGSTOP, and returns once the server stands still.
    pub fn stop(&self) -> io::Result<()> {
        self.process.freeze()
    }

    /// Sends SIGCONT.
    pub fn cont(&self) -> io::Result<()> {
        self.process.thaw()
    }

    /// Kills the server if it still runs, and starts it with the same arguments, so on the same port and store.
    pub fn restart(&mut self) -> io::Result<()> {
        self.kill()?;
        (self.process, self.url) = self.launch.spawn(self.folder.path())?;
        Ok(())
    }
}

fn log_in(folder: &Path) -> PathBuf {
    folder.join("stderr")
}

/// The URL in the server's first line, with or without `--json`.
fn url_in(line: &str) -> Option<&str> {
    let mut words = line.split(['"', ' ']);
    let url = words.find(|word| word.starts_with("http://") || word.starts_with("https://"))?;
    Some(url.trim_end_matches('/'))
}
