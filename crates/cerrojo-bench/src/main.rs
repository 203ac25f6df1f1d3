//! Measures Cerrojo beside other systems, in interleaved rounds of one run.
//!
//! The program prints medians, their spread and ratios to a baseline, next to our aims. No time makes it fail, but a
//! safety violation does: a lost update, an overlap or a falling token gives exit code 1.

mod aim;
mod args;
mod fleet_worker;
mod harness;
mod holds;
mod load;
mod machine;
mod questions;
mod report;
mod stats;
mod stdio;
mod store;
mod worker;

use std::{error::Error, process::ExitCode};

use cerrojo_bench::{Result, process};
use clap::Parser;

use crate::{args::Args, harness::Outcome, report::Report};

fn main() -> ExitCode {
    let args = Args::parse();
    let done = match &args.role {
        Some(role) => worker::run(role).map(|()| true),
        None => measure(&args),
    };
    match done {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => fail(&*error),
    }
}

fn fail(error: &dyn Error) -> ExitCode {
    // If stderr is closed, the exit code still reports the failure.
    drop(stdio::to_stderr(&format!("cerrojo-bench: {error}")));
    ExitCode::FAILURE
}

/// Asks the questions; true when nothing unsafe was seen and every contestant could be measured.
fn measure(args: &Args) -> Result<bool> {
    let questions = questions::matching(args)?;
    let mut report = Report::new(machine::describe(args.folder())?);
    report.print_machine()?;
    for question in questions {
        let outcome = harness::ask(question, args)?;
        report::print(&outcome)?;
        report.outcomes.push(outcome);
    }
    report.write(args.json.as_deref())?;
    Ok(report.outcomes.iter().all(Outcome::is_good))
}
