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
    let in_browser = rendering::TESTS.iter().map(test);
    let in_browser = in_browser.map(|it| it.with_kind("chromium").with_ignored_flag(no_browser));
    let tests = in_browser.chain(markup::TESTS.iter().map(test)).collect();
    libtest_mimic::run(&Arguments::from_args(), tests).exit_code()
}

fn test(&(name, proof): &(&str, fn())) -> Trial {
    Trial::test(name, move || {
        proof();
        Ok(())
    })
}
