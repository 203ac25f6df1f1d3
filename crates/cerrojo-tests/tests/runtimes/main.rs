//! What becomes of locks when a program ends, forks or has several runtimes, and when a guard ends in the background.

mod cleanup;
mod detaching;
mod forks;
mod idle;
mod site;

use std::process::ExitCode;

use cerrojo::Result;
use cerrojo_tests::{Group, child::child_main, run};

fn main() -> ExitCode {
    child_main(play).unwrap_or_else(|| {
        run([
            Group::waiting("detaching", detaching::tests()),
            Group::waiting("cleanup", cleanup::tests()),
            Group::waiting("forks", forks::tests()),
            Group::waiting("idle", idle::tests()),
        ])
    })
}

/// The roles of child processes.
fn play(role: &str, url: &str, more: &[&str]) -> Result<()> {
    match role {
        detaching::ROLE => detaching::play(url),
        forks::ROLE => forks::play(url),
        forks::IDLE_ROLE => forks::play_idle(url),
        forks::CALLING_ROLE => forks::play_calling(url),
        forks::LOOKING_ROLE => forks::play_looking(url),
        forks::BORROWING_ROLE => forks::play_borrowing(url),
        forks::RETRYING_ROLE => forks::play_retrying(url),
        detaching::GIVING_UP_ROLE => detaching::play_giving_up(url, more),
        _ => panic!("no role {role} {more:?}"),
    }
}
