//! `cerrojo-lab all`

use super::{
    cases::{Cases, Table},
    exit::{Exit, Failure},
};
use crate::scenarios::SCENARIOS;

/// Force every scenario, and print a table of the verdicts
#[derive(Debug, clap::Args)]
pub(super) struct All {
    #[command(flatten)]
    cases: Cases,
}

impl All {
    pub(super) fn run(self) -> Result<Exit, Failure> {
        self.cases.play(&SCENARIOS, Table::Always)
    }
}
