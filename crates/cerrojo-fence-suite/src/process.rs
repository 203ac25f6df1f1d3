//! A client's process, as the test's process sees it.

use std::{
    io::{BufRead, BufReader, Write},
    process::{Child, Command, Stdio},
    sync::mpsc::{self, Receiver, Sender},
    time::Duration,
};

use cerrojo::Deadline;
use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process, waitid};

use crate::{harness::Failure, protocol::UNKNOWN};

/// Longer than anything takes on a busy machine. It only bounds a case that fails.
pub(crate) const PATIENCE: Duration = Duration::from_secs(90);
const PAUSE: Duration = Duration::from_millis(50);

/// Killed when dropped.
pub(crate) struct Process(Child);

/// A client that is told each step.
pub(crate) struct Actor {
    process: Process,
    answers: Receiver<String>,
}

impl Process {
    /// Its lines go to `listener`.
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
