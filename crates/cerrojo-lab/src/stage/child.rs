//! A client's process. The lab and the client speak in JSON lines, so no URL stands on a command line.

use std::{
    io::{self, Write},
    panic,
    process::{self, Command, ExitStatus},
    time::Duration,
};

use cerrojo::Instant;
use cerrojo_testbed::Process;
use serde::{Serialize, de::DeserializeOwned};

use crate::{
    history::{Died, Event, HistoryFile},
    interrupt,
};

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

    /// Names it as one process of its client, as the program `cerrojo` names itself.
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

    /// Its next message.
    pub(crate) fn hear<T: DeserializeOwned>(&self) -> io::Result<T> {
        let next = || self.hear_within(interrupt::LOOK_EVERY);
        interrupt::await_that(&format!("an answer of {}", self.name), PATIENCE, next)
    }

    /// Its next message, if one comes within `limit`.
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

    /// Ends its input.
    pub(crate) fn hang_up(&mut self) {
        self.process.hang_up();
    }

    /// SIGTERM.
    pub(crate) fn terminate(&self) -> io::Result<()> {
        self.process.terminate().map_err(|error| self.failed(&error))
    }

    /// How it has ended, if it does so within `limit`.
    pub(crate) fn end_within(&mut self, limit: Duration) -> io::Result<Option<ExitStatus>> {
        match self.process.wait(limit) {
            Err(error) if error.kind() == io::ErrorKind::TimedOut => Ok(None),
            status => status.map(Some).map_err(|error| self.failed(&error)),
        }
    }

    /// Waits for its end.
    pub(crate) fn end(&mut self, limit: Duration) -> io::Result<ExitStatus> {
        let what = format!("the end of {}", self.name);
        interrupt::await_that(&what, limit, || self.end_within(interrupt::LOOK_EVERY))
    }

    /// SIGSTOP. It returns once the child stands still.
    pub(crate) fn freeze(&self) -> io::Result<()> {
        self.process.freeze().map_err(|error| self.failed(&error))
    }

    pub(crate) fn thaw(&self) -> io::Result<()> {
        self.process.thaw().map_err(|error| self.failed(&error))
    }

    /// SIGKILL. The child is stopped first, so that it does nothing between the recorded death and the real one.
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
