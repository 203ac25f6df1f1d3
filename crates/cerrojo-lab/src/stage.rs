//! What every run of the lab has: a folder, a history, a storage, and child processes.
//!
//! The lab and its children exchange JSON lines, so no URL stands on a command line.

use std::{
    fs::{self, File},
    io::{self, Write},
    panic,
    path::{Path, PathBuf},
    process::{self, Command, ExitStatus},
    time::Duration,
};

use cerrojo::Instant;
use cerrojo_testbed::{Process, temporary_folder};
use serde::{Serialize, de::DeserializeOwned};
use tempfile::TempDir;

use crate::{
    history::{Delay, Died, Event, Fault, History, HistoryFile, Note, Start, Step, Transcript},
    interrupt,
    storage::Storage,
    terminal,
};

/// The prefixes of a run's folder: while the run lasts, and once it is kept.
const RUNNING: &str = "lab-run-";
const KEPT: &str = "cerrojo-lab-";

/// A run. Dropping it removes its folder, unless the folder is kept.
#[derive(Debug)]
pub(crate) struct Stage {
    storage: Storage,
    history: HistoryFile,
    began: Instant,
    folder: TempDir,
}

impl Stage {
    /// Begins a run, and prints its heading. The time of `start` is set here.
    pub(crate) fn new(start: Start) -> io::Result<Self> {
        let folder = temporary_folder(RUNNING)?;
        let history = HistoryFile::append_to(&folder.path().join("history.jsonl"))?;
        let began = Instant::now();
        terminal::heading(&start);
        history.add(&[Event::Start(Start { at_ns: began.as_nanos(), ..start })])?;
        Ok(Self { storage: Storage::start(history.clone())?, history, began, folder })
    }

    /// The folder with the history and the children's logs.
    pub(crate) fn folder(&self) -> &Path {
        self.folder.path()
    }

    pub(crate) fn history(&self) -> &HistoryFile {
        &self.history
    }

    pub(crate) fn storage(&self) -> &Storage {
        &self.storage
    }

    /// Records and prints what happens now.
    pub(crate) fn step(&self, text: impl Into<String>) -> io::Result<()> {
        interrupt::check()?;
        let (now, text) = (Instant::now(), text.into());
        terminal::step(now.since(self.began), &text);
        self.history.add(&[Event::Step(Step { at_ns: now.as_nanos(), text })])
    }

    /// Begins a fault on these clients, servers and resources. Call it before the fault is forced.
    pub(crate) fn fault(&self, what: impl Into<String>, on: &[impl ToString]) -> OpenFault {
        let (at_ns, on) = (Instant::now().as_nanos(), on.iter().map(ToString::to_string).collect());
        let fault = Fault { at_ns, until_ns: at_ns, what: what.into(), on, loses_leases: false };
        OpenFault { fault: Some(fault), effect: Effect::Breaks, history: self.history.clone() }
    }

    /// Starts this program again, in one of its hidden roles.
    pub(crate) fn again(&self, name: &str, role: &str) -> io::Result<Child> {
        self.spawn(name, &mut Self::this_program(role))
    }

    pub(crate) fn this_program(role: &str) -> Command {
        // This path still works after an upgrade has replaced the program's file.
        let mut command = Command::new(format!("/proc/{}/exe", std::process::id()));
        command.arg(role);
        command
    }

    /// Starts a client. Its standard error goes to a log in the folder.
    pub(crate) fn spawn(&self, name: &str, command: &mut Command) -> io::Result<Child> {
        let log =
            File::options().create(true).append(true).open(self.folder().join("clients.log"))?;
        Child::spawn(name, command.stderr(log), self.history.clone())
    }

    /// The history so far. No client may be writing to it.
    pub(crate) fn read(&self) -> io::Result<History> {
        Ok(self.transcript()?.history)
    }

    /// The history so far, with its notes.
    pub(crate) fn transcript(&self) -> io::Result<Transcript> {
        Transcript::read(self.history.path()).map_err(io::Error::other)
    }

    /// Leaves the folder on the disk, and returns it. It gets another name, since the old one is removed when the lab ends.
    pub(crate) fn keep(self) -> io::Result<PathBuf> {
        let name = self.folder().file_name().unwrap_or_default().to_string_lossy();
        let kept = self.folder().with_file_name(name.replacen(RUNNING, KEPT, 1));
        fs::rename(self.folder(), &kept).map(|()| kept)
    }
}

/// A fault that is going on. It is recorded when it ends, or when this is dropped.
#[must_use = "dropping it ends the fault in the history"]
#[derive(Debug)]
pub(crate) struct OpenFault {
    fault: Option<Fault>,
    effect: Effect,
    history: HistoryFile,
}

#[derive(Clone, Copy, Debug)]
enum Effect {
    Breaks,
    /// Nothing is lost. Each round trip takes this much longer; with `None`, nothing passes until the fault ends.
    Delays(Option<Duration>),
}

impl OpenFault {
    /// Tells the judge that the store's page allows lost leases by this fault.
    pub(crate) fn losing_leases(mut self) -> Self {
        self.fault.iter_mut().for_each(|fault| fault.loses_leases = true);
        self
    }

    /// Tells the judge that nothing passes during this fault, but nothing is lost.
    pub(crate) fn stalling(mut self) -> Self {
        self.effect = Effect::Delays(None);
        self
    }

    /// Tells the judge that this fault only makes each round trip longer.
    pub(crate) fn delaying(mut self, by: Duration) -> Self {
        self.effect = Effect::Delays(Some(by));
        self
    }

    /// Tells the judge that this fault acts for at least `length`.
    pub(crate) fn lasting(mut self, length: Duration) -> Self {
        let until_ns = (Instant::now() + length).as_nanos();
        self.fault.iter_mut().for_each(|fault| fault.until_ns = until_ns);
        self
    }

    pub(crate) fn end(mut self) -> io::Result<()> {
        self.record()
    }

    fn record(&mut self) -> io::Result<()> {
        let Some(fault) = self.fault.take() else { return Ok(()) };
        let until_ns = fault.until_ns.max(Instant::now().as_nanos());
        let Effect::Delays(by) = self.effect else {
            return self.history.add(&[Event::Fault(Fault { until_ns, ..fault })]);
        };
        let by_ms = by.map(|by| u64::try_from(by.as_millis()).unwrap_or(u64::MAX));
        let Fault { at_ns, what, on, .. } = fault;
        self.history.note(Note::Delay(Delay { at_ns, until_ns, what, on, by_ms }))
    }
}

impl Drop for OpenFault {
    fn drop(&mut self) {
        // Only a run that has already failed gets here with a fault.
        drop(self.record());
    }
}

/// How long the lab waits for something that must come. It is long, since the machine may be busy.
pub(crate) const PATIENCE: Duration = Duration::from_secs(60);

/// The lab's side of a child. Dropping it kills the child.
#[derive(Debug)]
pub(crate) struct Child {
    name: String,
    process: Process,
    history: HistoryFile,
}

impl Child {
    pub(crate) fn spawn(
        name: &str,
        command: &mut Command,
        history: HistoryFile,
    ) -> io::Result<Self> {
        Ok(Self { name: name.to_owned(), process: Process::spawn(command)?, history })
    }

    /// Appends the process id to the child's name, as the program `cerrojo` does in a history.
    pub(crate) fn numbered(mut self) -> Self {
        self.name = format!("{}/{}", self.name, self.process.id());
        self
    }

    pub(crate) fn name(&self) -> &str {
        &self.name
    }

    pub(crate) fn tell(&mut self, message: &impl Serialize) -> io::Result<()> {
        self.process.say(&serde_json::to_string(message)?).map_err(|error| self.failed(&error))
    }

    /// Waits for the child's next message.
    pub(crate) fn hear<T: DeserializeOwned>(&self) -> io::Result<T> {
        let next = || self.hear_within(interrupt::LOOK_EVERY);
        interrupt::await_that(&format!("an answer of {}", self.name), PATIENCE, next)
    }

    /// The child's next message, if one comes within `limit`.
    pub(crate) fn hear_within<T: DeserializeOwned>(
        &self,
        limit: Duration,
    ) -> io::Result<Option<T>> {
        match self.process.line(limit) {
            Ok(line) => Ok(Some(serde_json::from_str(&line)?)),
            Err(error) if error.kind() == io::ErrorKind::TimedOut => Ok(None),
            Err(error) => Err(self.failed(&error)),
        }
    }

    /// Closes the child's input.
    pub(crate) fn hang_up(&mut self) {
        self.process.hang_up();
    }

    /// Sends SIGTERM.
    pub(crate) fn terminate(&self) -> io::Result<()> {
        self.process.terminate().map_err(|error| self.failed(&error))
    }

    /// The child's exit status, if it ends within `limit`.
    pub(crate) fn end_within(&mut self, limit: Duration) -> io::Result<Option<ExitStatus>> {
        match self.process.wait(limit) {
            Err(error) if error.kind() == io::ErrorKind::TimedOut => Ok(None),
            status => status.map(Some).map_err(|error| self.failed(&error)),
        }
    }

    /// Waits for the child to end.
    pub(crate) fn end(&mut self, limit: Duration) -> io::Result<ExitStatus> {
        let what = format!("the end of {}", self.name);
        interrupt::await_that(&what, limit, || self.end_within(interrupt::LOOK_EVERY))
    }

    /// Sends SIGSTOP, and returns once the child stands still.
    pub(crate) fn freeze(&self) -> io::Result<()> {
        self.process.freeze().map_err(|error| self.failed(&error))
    }

    pub(crate) fn thaw(&self) -> io::Result<()> {
        self.process.thaw().map_err(|error| self.failed(&error))
    }

    /// Sends SIGKILL. The child is stopped first, so that its recorded death lies after its last action, and before the
    /// embedded store may free its locks.
    pub(crate) fn kill(&mut self) -> io::Result<()> {
        self.freeze()?;
        let at_ns = Instant::now().as_nanos();
        self.process.kill()?;
        let until_ns = Some(Instant::now().as_nanos());
        self.history.add(&[Event::Died(Died { at_ns, until_ns, client: self.name.clone() })])
    }

    fn failed(&self, error: &io::Error) -> io::Error {
        io::Error::new(error.kind(), format!("{}: {error}", self.name))
    }
}

/// The child's side: a panic in a task of the library must not go unnoticed.
pub(crate) fn abort_at_panic() {
    let report = panic::take_hook();
    panic::set_hook(Box::new(move |panic| {
        report(panic);
        process::abort();
    }));
}

/// The child's side: the lab's next message. It blocks the thread. `None`: the lab has gone.
pub(crate) fn hear<T: DeserializeOwned>() -> io::Result<Option<T>> {
    let line = io::stdin().lines().next().transpose()?;
    Ok(line.map(|line| serde_json::from_str(&line)).transpose()?)
}

/// The child's side: a message to the lab.
pub(crate) fn say(message: &impl Serialize) -> io::Result<()> {
    writeln!(io::stdout(), "{}", serde_json::to_string(message)?)
}
