//! An entry of the catalogue.

use std::time::Duration;

use super::{attempt::Attempt, case::Case, halt::Play};
use crate::servers::missing_programs;

#[derive(Debug)]
pub(crate) struct Scenario {
    pub(crate) name: &'static str,
    pub(crate) sentence: &'static str,
    pub(crate) cases: fn() -> Vec<Case>,
    /// The TTL unless `--ttl` gives one.
    pub(crate) ttl: fn(&Case) -> Duration,
    /// What it needs beside the programs of the lock, each with its Debian package.
    pub(crate) programs: &'static [(&'static str, &'static str)],
    pub(crate) play: fn(&Attempt<'_>) -> Play,
}

impl Scenario {
    /// What to install before the case can run; `None` if all is there.
    pub(crate) fn missing(&self, case: &Case) -> Option<String> {
        case.lock.missing().or_else(|| missing_programs(self.programs))
    }
}
