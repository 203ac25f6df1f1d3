//! `cerrojo-lab list`

use super::exit::Exit;
use crate::{
    scenarios::{SCENARIOS, Scenario, distinct},
    terminal::{self, BOLD, DIM},
};

/// List the scenarios, with their kinds of lock and their variants
#[derive(Debug, clap::Args)]
pub(super) struct List {
    /// Print the arguments of `run` for each case, one case a line
    #[arg(long)]
    cases: bool,
}

impl List {
    pub(super) fn run(self) -> Exit {
        SCENARIOS.iter().for_each(if self.cases { print_cases } else { describe });
        Exit::Good
    }
}

fn describe(scenario: &Scenario) {
    let cases = (scenario.cases)();
    let locks = distinct(cases.iter().map(|case| case.lock.to_string()));
    let variants = distinct(cases.iter().filter_map(|case| case.variant));
    terminal::line(format_args!("{BOLD}{}{BOLD:#}\n  {}", scenario.name, scenario.sentence));
    terminal::line(format_args!("  {DIM}--lock{DIM:#} {}", locks.join(", ")));
    if !variants.is_empty() {
        terminal::line(format_args!("  {DIM}--variant{DIM:#} {}", variants.join(", ")));
    }
}

fn print_cases(scenario: &Scenario) {
    for case in (scenario.cases)() {
        terminal::line(format_args!("{} {}", scenario.name, case.options()));
    }
}
