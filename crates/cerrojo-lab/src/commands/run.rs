//! `cerrojo-lab run`

use std::slice;

use clap::builder::{PossibleValue, PossibleValuesParser, TypedValueParser};

use super::{
    cases::{Cases, Table},
    exit::{Exit, Failure},
};
use crate::scenarios::{SCENARIOS, Scenario};

/// Force one scenario on real servers, and judge what happens
///
/// Without --lock, --variant and --fence it runs every case of the scenario.
#[derive(Debug, clap::Args)]
pub(super) struct Run {
    /// What to force
    #[arg(value_parser = scenario())]
    scenario: &'static Scenario,
    #[command(flatten)]
    cases: Cases,
}

impl Run {
    pub(super) fn run(self) -> Result<Exit, Failure> {
        self.cases.play(slice::from_ref(self.scenario), Table::OfSeveral)
    }
}

fn scenario() -> impl TypedValueParser<Value = &'static Scenario> {
    let value = |scenario: &Scenario| PossibleValue::new(scenario.name).help(scenario.sentence);
    let find = |name: String| SCENARIOS.iter().find(|it| it.name == name).ok_or("no such scenario");
    PossibleValuesParser::new(SCENARIOS.iter().map(value)).try_map(find)
}
