//! Pages and pictures: their markup, and what a real browser makes of them.
#![allow(clippy::unwrap_used, clippy::panic, clippy::indexing_slicing, reason = "tests")]

mod browser;
mod markup;
mod rendering;
mod site;
mod stories;

use std::process::ExitCode;

use libtest_mimic::{Arguments, Trial};

fn main() -> ExitCode {
    let no_browser = cerrojo_testbed::need("chromium").is_ignored();
    let in_browser = rendering::TRIALS.iter().map(trial);
    let in_browser = in_browser.map(|it| it.with_kind("chromium").with_ignored_flag(no_browser));
    let trials = in_browser.chain(markup::TRIALS.iter().map(trial)).collect();
    libtest_mimic::run(&Arguments::from_args(), trials).exit_code()
}

fn trial(&(name, proof): &(&str, fn())) -> Trial {
    Trial::test(name, move || {
        proof();
        Ok(())
    })
}
