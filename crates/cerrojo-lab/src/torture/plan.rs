//! What a torture is asked to do.

use std::time::Duration;

use super::site::Store;
use crate::history::Start;

pub(crate) struct Plan {
    pub(crate) store: Store,
    /// The run goes on after this time until the busy locks have had one round of faults.
    pub(crate) length: Duration,
    pub(crate) seed: u64,
    /// Whether readers and permits take turns at the busy locks too.
    pub(crate) has_shares: bool,
    pub(crate) command: String,
    /// Whether to keep the histories and the logs of a run that finds nothing.
    pub(crate) keeps: bool,
}

impl Plan {
    /// The first line of a part's history, but for its servers.
    pub(super) fn start(&self, part: &str, about: &str) -> Start {
        Start {
            title: format!("Torture of {}: {part}", self.store),
            about: vec![format!("{about} Seed {}.", self.seed)],
            command: Some(self.command.clone()),
            ..Start::default()
        }
    }
}
