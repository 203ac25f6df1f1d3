//! What both parts of a torture share: the plan that they follow, and the judged history that each returns.

use std::{io, path::PathBuf, time::Duration};

use super::{
    site::{Site, Store},
    stalls,
};
use crate::{
    history::{Start, Transcript},
    judge::{LIMIT, Ruling, judge_all},
    report::Run,
    stage::Stage,
};

pub(crate) struct Plan {
    pub(crate) store: Store,
    /// The run goes on after this time until the busy locks have had one round of faults.
    pub(crate) length: Duration,
    pub(crate) seed: u64,
    /// Whether the busy locks also get readers and permits.
    pub(crate) has_shares: bool,
    /// Whether the lanes of clients share one round of faults, so that a run can end sooner.
    pub(crate) is_brief: bool,
    pub(crate) command: String,
    /// Whether to keep the histories and the logs of a run that finds nothing.
    pub(crate) keeps: bool,
}

impl Plan {
    /// The first line of a part's history, without its servers.
    pub(super) fn start(&self, part: &str, about: &str) -> Start {
        Start {
            title: format!("Torture of {}: {part}", self.store),
            about: vec![format!("{about} Seed {}.", self.seed)],
            command: Some(self.command.clone()),
            ..Start::default()
        }
    }
}

/// One part's history, with its verdicts.
#[derive(Debug)]
pub(crate) struct Judged {
    pub(crate) run: Run,
    /// For how much of the time the machine or a server stalled.
    pub(crate) stalled_percent: u64,
    /// Why the clients or the servers did not get to the end.
    pub(crate) failure: Option<Failure>,
    /// The folder with the history and the logs, if it was kept.
    pub(crate) kept: Option<PathBuf>,
}

#[derive(Debug)]
pub(crate) enum Failure {
    /// A client crashed or hung, or got no lock after the last fault: a broken promise.
    Client(String),
    /// A server did not do as told.
    Lab(String),
}

impl Judged {
    pub(super) fn new(transcript: Transcript, failure: Option<Failure>) -> Self {
        let (verdicts, stalled_percent) =
            (judge_all(&transcript, LIMIT), stalls::percent(&transcript));
        Self { run: Run::new(transcript, verdicts, None), stalled_percent, failure, kept: None }
    }

    /// Leaves the history and the logs on the disk, if the plan or the result asks for that.
    pub(super) fn keep(&mut self, plan: &Plan, stage: Stage, site: &Site) -> io::Result<()> {
        if plan.keeps || self.ruling() > Ruling::Holds {
            site.servers().map_or(Ok(()), |servers| servers.keep_logs(stage.folder()))?;
            self.kept = Some(stage.keep()?);
        }
        Ok(())
    }

    pub(super) fn ruling(&self) -> Ruling {
        self.run.judgement.ruling().max(self.run.progress.ruling()).max(match self.failure {
            Some(Failure::Client(_)) => Ruling::Violated,
            Some(Failure::Lab(_)) => Ruling::NotDecided,
            None => Ruling::NothingToJudge,
        })
    }
}
