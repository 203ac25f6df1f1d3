//! What one case works on: a storage, a lock, clients and their history.

use std::{fs, path::PathBuf, process::Command};

use cerrojo_judge::{
    history::History,
    judge::{LIMIT, Ruling, judge},
};
use tempfile::TempDir;

use crate::{
    harness::{Failure, Storage},
    process::Actor,
    protocol::{CHILD, OK, READ, TAKE_OVER, WRITE},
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

    /// Starts a new client. Each has a history of its own, because a kill may tear a line.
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
