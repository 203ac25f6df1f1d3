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
use cerrojo_tests::{Group, child::child_main, run};

fn main() -> ExitCode {
    child_main(play).unwrap_or_else(|| {
        run([
            Group::waiting("detaching", detaching::tests()),
            Group::waiting("dropped_guards", dropped_guards::tests()),
            Group::waiting("deadlines", deadlines::tests()),
            Group::waiting("forks", forks::tests()),
            Group::waiting("given_up", given_up::tests()),
            Group::waiting("idle", idle::tests()),
            Group::waiting("many_guards", many_guards::tests()),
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
