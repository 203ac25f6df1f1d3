//! The entry points of a test program: the list of tests, and the `main` of a child process.

use std::{io::Write, process::ExitCode};

use libtest_mimic::{Failed, Trial};

use super::{
    case::Case,
    cases,
    checks::{Failure, Verdict},
    child::Role,
    child_client,
    harness::Harness,
};

/// One test for each case that the harness's backend supports, named `harness::case`.
pub fn trials<H: Harness>(harness: &H) -> Vec<Trial> {
    let can = harness.capabilities();
    let cases =
        cases::all::<H>().into_iter().filter(|case| case.missing_capability(&can).is_none());
    cases.map(|case| test(harness.clone(), case)).collect()
}

fn test<H: Harness>(harness: H, case: Case<H>) -> Trial {
    let name = format!("{}::{}", harness.name(), case.name);
    Trial::test(name, move || case.run(harness).map_err(Failed::from))
}

/// A table of the cases that [`trials`] leaves out for this harness, and of the capability that each needs.
#[must_use]
pub fn left_out<H: Harness>(harness: &H) -> String {
    let (name, can) = (harness.name(), harness.capabilities());
    let mut table = String::new();
    for case in cases::all::<H>() {
        if let Some(need) = case.missing_capability(&can) {
            table += &format!("left out: {name:<16} needs {need:<16} {}\n", case.name);
        }
    }
    table
}

/// Does the work of a process that the suite started for this harness; `None` in any other process.
///
/// To be called first in `main`, once for each harness.
pub fn child_main<H: Harness>(harness: &H) -> Option<ExitCode> {
    let args: Vec<String> = std::env::args().collect();
    let verdict = match Role::from_args(&harness.name(), &args)? {
        Role::Client(url) => child_client::serve(harness, &url),
        Role::Case(name) => serve_case(harness, &name),
    };
    if let Err(why) = &verdict {
        // If this write fails, the exit code still reports the failure.
        #[expect(clippy::disallowed_methods, reason = "the suite is a program")]
        drop(writeln!(std::io::stderr(), "{why}"));
    }
    Some(if verdict.is_ok() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// Runs the case until it ends or the parent process is gone.
fn serve_case<H: Harness>(harness: &H, name: &str) -> Verdict {
    let case = cases::all::<H>().into_iter().find(|case| case.name == name);
    let case = case.ok_or_else(|| Failure::new(format!("no case {name}")))?;
    std::thread::spawn(|| {
        drop(std::io::copy(&mut std::io::stdin(), &mut std::io::sink()));
        std::process::exit(1);
    });
    case.run_here(harness.clone())
}
