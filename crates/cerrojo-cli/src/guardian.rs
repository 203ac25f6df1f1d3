//! The guardian: a small process that terminates the command on time, whatever happens to the runner.
//!
//! | process | started by | in the process list | file |
//! |---|---|---|---|
//! | runner | the user | `cerrojo run NAME ...` | `runner.rs`, which reaches the others through `handle.rs` |
//! | guardian | the runner | `cerrojo --guardian-of NAME CMD...`, short name `lock-guardian` | `process.rs` |
//! | launcher | the guardian | as the guardian, short name `lock-launcher`, until it becomes the command | `launcher.rs` |
//!
//! Guardian and launcher are this same program, without log or argument parser. A hidden first argument selects the guardian. The launcher
//! is a fork of it, or on Windows `cerrojo --gate-of PID NAME CMD...`. They start before the request, so that the lease can be bound to the runner, the guardian and the command's group. The local
//! store frees the lock early only when all three are gone. The runner has one channel to the guardian ([`Order`],
//! [`Report`]) and one to the launcher ([`Start`]).
//!
//! | fault | the command | the lock |
//! |---|---|---|
//! | runner is killed | is terminated by the guardian | is released by the guardian |
//! | runner stops or hangs | is terminated on time, unless the runner continues first | expires, or the runner releases it later |
//! | guardian is killed | gets KILL with its descendants; exit code 71 | is released by the runner |
//! | guardian stops | keeps running, because the runner wakes the guardian | is kept |
//! | both stop | is terminated when one continues, perhaps too late | expires |
//! | both are killed | gets KILL from the kernel, unless it is privileged; its descendants keep running | expires |
//!
//! This is Linux. `docs/guarantees.md` says what differs on macOS and Windows.

mod handle;
mod launcher;
mod message;
mod process;
mod termination;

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
