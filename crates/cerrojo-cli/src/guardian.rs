//! A small process that outlives the runner for as long as it takes to end the command.
//!
//! | process | started by | is |
//! |---|---|---|
//! | runner | the user | `cerrojo run`: holds and renews the lock, owns signals and terminal |
//! | guardian | the runner | terminates the command on time whatever happens to the runner, and releases the lock if the runner does not |
//! | launcher | the guardian | waits until the lock is held, and becomes the command |
//!
//! Guardian and launcher are this same program, selected by a hidden first argument, without runtime, log or argument
//! parser. They start before the acquisition, so that the lease can be bound to the runner, the guardian and the
//! command's group. The lock passes on early only when all three are gone. Messages are packets on two sockets: between
//! runner and guardian ([`message::Order`], [`message::Report`]), and between runner and launcher ([`message::Start`]).

mod handle;
mod launcher;
mod message;
mod process;
mod termination;
mod timer;

use std::process::ExitCode;

pub(crate) use self::{
    handle::GuardianHandle,
    message::{Assignment, Order, Report, Start},
};

/// Runs the role that a hidden first argument selects. `None`: this is an ordinary start.
pub(crate) fn hidden() -> Option<ExitCode> {
    let mut words = std::env::args_os().skip(1);
    let first = words.next()?;
    match first.to_str()? {
        process::ARGUMENT => Some(process::main(&words.collect::<Vec<_>>())),
        launcher::ARGUMENT => Some(launcher::main(&words.collect::<Vec<_>>())),
        _ => None,
    }
}
