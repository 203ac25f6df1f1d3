//! What becomes of locks when a program ends, forks or has several runtimes, and when a guard ends in the background.

mod deadlines;
mod detaching;
mod dropped_guards;
mod forks;
mod given_up;
mod idle;
mod many_guards;
mod site;

use std::process::ExitCode;

use cerrojo::Result;
use cerrojo_trials::{Theme, child::child_main, run};

fn main() -> ExitCode {
    child_main(play).unwrap_or_else(|| {
        run([
            Theme::waiting("detaching", detaching::trials()),
            Theme::waiting("dropped_guards", dropped_guards::trials()),
            Theme::waiting("deadlines", deadlines::trials()),
            Theme::waiting("forks", forks::trials()),
            Theme::waiting("given_up", given_up::trials()),
            Theme::waiting("idle", idle::trials()),
            Theme::waiting("many_guards", many_guards::trials()),
        ])
    })
}

/// The parts of child processes.
fn play(role: &str, url: &str, more: &[&str]) -> Result<()> {
    match role {
        detaching::ROLE => detaching::play(url),
        forks::ROLE => forks::play(url),
        forks::CALLING_ROLE => forks::play_calling(url),
        forks::LOOKING_ROLE => forks::play_looking(url),
        given_up::ROLE => given_up::play(url, more),
        _ => panic!("no role {role} {more:?}"),
    }
}
