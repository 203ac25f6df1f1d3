//! Measures Cerrojo beside other systems, in alternating rounds of one run.
//!
//! The program prints medians and ratios. No time makes it fail, but a safety violation does: a lost update, an overlap or a
//! falling token gives exit code 1.

mod args;
mod chart;
mod fleet_worker;
mod harness;
mod load;
mod machine;
mod questions;
mod report;
mod server;
mod stats;
mod stdio;
mod store;
mod table;
mod worker;

use std::{error::Error, fs, iter, process::ExitCode};

use cerrojo_bench::{Result, process};
use clap::Parser;

use crate::{args::Args, harness::Outcome, stdio::print_line};

fn main() -> ExitCode {
    let args = Args::parse();
    let done = match &args.role {
        Some(role) => worker::run(role).map(|()| true),
        None if args.needs => questions::needs(&args).and_then(|it| print_line(&it)).map(|()| true),
        None => measure(&args),
    };
    match done {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => fail(&*error),
    }
}

fn fail(error: &dyn Error) -> ExitCode {
    let causes = iter::successors(error.source(), |&cause| cause.source());
    let causes: String = causes.map(|cause| format!(": {cause}")).collect();
    // If stderr is closed, the exit code still reports the failure.
    drop(stdio::to_stderr(&format!("cerrojo-bench: {error}{causes}")));
    ExitCode::FAILURE
}

/// Asks the questions; true when nothing unsafe was seen and every contestant could be measured.
fn measure(args: &Args) -> Result<bool> {
    let (questions, machine) = (questions::chosen(args)?, machine::describe(args.folder())?);
    print_line(&machine.to_string())?;
    let mut outcomes = Vec::new();
    for question in questions {
        let outcome = harness::ask(question, args)?;
        print_line(&report::of(&outcome))?;
        outcomes.push(outcome);
    }
    if let Some(file) = &args.json {
        let all = serde_json::json!({ "machine": machine, "outcomes": outcomes });
        fs::write(file, serde_json::to_vec_pretty(&all)?)?;
    }
    if outcomes.iter().all(|outcome| outcome.is_good() && outcome.lines.is_empty()) {
        return Err("nothing was measured: no lock fits these options".into());
    }
    let is_good = outcomes.iter().all(Outcome::is_good);
    if let Some(chart) = chart::of(&outcomes).filter(|_| is_good) {
        let file = args.chart()?;
        fs::write(&file, chart)?;
        print_line(&format!("\nThe chart is in {}.", file.display()))?;
    }
    Ok(is_good)
}
