//! What one case works on: a storage, a lock, the clients' processes, and their history.

use std::{
    fs,
    io::{BufRead, BufReader, Write},
    path::PathBuf,
    process::{Child, Command, Stdio},
    sync::mpsc::{self, Receiver, Sender},
    time::Duration,
};

use cerrojo::Deadline;
use cerrojo_judge::{
    history::History,
    judge::{LIMIT, Ruling, judge},
};
use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process, waitid};
use tempfile::TempDir;

use crate::{
    harness::{Failure, Storage},
    protocol::{CHILD, OK, READ, TAKE_OVER, UNKNOWN, WRITE},
};

/// How many of the judge's findings a failure shows.
const FINDINGS_MAX: usize = 3;

pub(crate) struct Site {
    pub(crate) storage: Box<dyn Storage>,
    /// How many times the crowd meets each fault.
    pub(crate) rounds: u32,
    harness: String,
    folder: TempDir,
    histories: Vec<PathBuf>,
}

impl Site {
    pub(crate) fn new(
        harness: String,
        storage: Box<dyn Storage>,
        rounds: u32,
    ) -> Result<Self, Failure> {
        let folder = TempDir::with_prefix("fence-suite-")?;
        Ok(Self { storage, rounds, harness, folder, histories: Vec::new() })
    }

    /// The command that starts a new client. Each client has its own history file, because a kill may tear a line.
    pub(crate) fn command(&mut self) -> Result<Command, Failure> {
        let history = self.folder.path().join(format!("client-{}.jsonl", self.histories.len() + 1));
        let own_store = || format!("local:{}", self.folder.path().join("locks").display());
        let lock_url = self.storage.lock_url().unwrap_or_else(own_store);
        let mut command = Command::new(std::env::current_exe()?);
        command.args([CHILD, &self.harness, &self.storage.address(), &lock_url]).arg(&history);
        self.histories.push(history);
        Ok(command)
    }

    /// A client that has got the lock by this order.
    pub(crate) fn holder(&mut self, order: &str) -> Result<Actor, Failure> {
        let mut actor = Actor::start(self.command()?)?;
        actor.expect(order, OK).map(|()| actor)
    }

    /// A client that has overtaken all others, and has written.
    pub(crate) fn writer(&mut self) -> Result<Actor, Failure> {
        let mut writer = self.holder(TAKE_OVER)?;
        writer.expect(WRITE, OK).map(|()| writer)
    }

    /// Shows the judge which value was left.
    pub(crate) fn read_last(&mut self) -> Result<(), Failure> {
        self.holder(TAKE_OVER)?.expect(READ, OK)
    }

    /// Adds the judge's verdict to the case's own. A history that fails is kept in a file.
    pub(crate) fn judge(&self, own: Result<(), Failure>) -> Result<(), Failure> {
        let text = self.history();
        let verdict = judge(&History::parse(&text)?, LIMIT).resource;
        let findings = verdict.findings.iter().take(FINDINGS_MAX);
        let mut faults: Vec<_> =
            findings.map(|found| format!("the judge: {}", found.text)).collect();
        if verdict.findings.is_empty() && verdict.ruling() != Ruling::Holds {
            faults.push("the judge cannot decide".to_owned());
        }
        faults.extend(own.err().map(|why| why.to_string()));
        if faults.is_empty() {
            return Ok(());
        }
        let (_, path) =
            tempfile::Builder::new().prefix("fence-").suffix(".jsonl").tempfile()?.keep()?;
        fs::write(&path, text)?;
        Err(format!("{}\nThe history is in {}", faults.join("\n"), path.display()).into())
    }

    /// The whole lines of all clients. One that was killed early has no file.
    fn history(&self) -> String {
        let texts: Vec<_> =
            self.histories.iter().filter_map(|path| fs::read_to_string(path).ok()).collect();
        let lines = texts.iter().flat_map(|text| text.split_inclusive('\n'));
        lines.filter(|line| line.ends_with('\n')).collect()
    }
}

/// Longer than anything takes on a busy machine. It only bounds a case that fails.
pub(crate) const PATIENCE: Duration = Duration::from_secs(90);
const PAUSE: Duration = Duration::from_millis(50);

/// A client's process, which is killed when this value is dropped.
pub(crate) struct Process(Child);

/// A client that is told each step.
pub(crate) struct Actor {
    process: Process,
    answers: Receiver<String>,
}

impl Process {
    /// Starts the process, and sends each line of its output to `listener`.
    pub(crate) fn start(mut command: Command, listener: Sender<String>) -> Result<Self, Failure> {
        let mut process = Self(command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?);
        let lines = BufReader::new(process.0.stdout.take().ok_or("no output")?).lines();
        std::thread::spawn(move || {
            lines.map_while(Result::ok).try_for_each(|line| listener.send(line))
        });
        Ok(process)
    }

    pub(crate) fn tell(&mut self, order: &str) -> Result<(), Failure> {
        Ok(writeln!(self.0.stdin.as_ref().ok_or("no input")?, "{order}")?)
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // It may have ended already.
        drop(self.0.kill());
        drop(self.0.wait());
    }
}

impl Actor {
    pub(crate) fn start(command: Command) -> Result<Self, Failure> {
        let (listener, answers) = mpsc::channel();
        Ok(Self { process: Process::start(command, listener)?, answers })
    }

    pub(crate) fn tell(&mut self, order: &str) -> Result<(), Failure> {
        self.process.tell(order)
    }

    pub(crate) fn answer_within(&self, limit: Duration) -> Option<String> {
        self.answers.recv_timeout(limit).ok()
    }

    pub(crate) fn answer(&self) -> Result<String, Failure> {
        Ok(self.answer_within(PATIENCE).ok_or("a client has ended, or does not answer")?)
    }

    pub(crate) fn ask(&mut self, order: &str) -> Result<String, Failure> {
        self.tell(order)?;
        self.answer()
    }

    /// Repeats the order while its outcome is unknown, as after a restart.
    pub(crate) fn expect(&mut self, order: &str, wanted: &str) -> Result<(), Failure> {
        let deadline = Deadline::after(PATIENCE);
        loop {
            match self.ask(order)? {
                answer if answer == wanted => return Ok(()),
                answer if answer.starts_with(UNKNOWN) && !deadline.has_passed() => {
                    std::thread::park_timeout(PAUSE);
                }
                answer => {
                    return Err(format!("`{order}` got `{answer}`, and not `{wanted}`").into());
                }
            }
        }
    }

    /// Waits until the process has stopped itself, or has ended.
    pub(crate) fn await_frozen(&self) -> Result<(), Failure> {
        let either = WaitIdOptions::STOPPED | WaitIdOptions::EXITED | WaitIdOptions::NOWAIT;
        waitid(WaitId::Pid(Pid::from_child(&self.process.0)), either)?;
        Ok(())
    }

    pub(crate) fn thaw(&self) -> Result<(), Failure> {
        Ok(kill_process(Pid::from_child(&self.process.0), Signal::CONT)?)
    }
}
