//! The launcher's process: waits until the lock is held, and then replaces itself with the command.
//!
//! The command inherits the runner's signal mask and ignored signals, with two exceptions. PIPE and CHLD have their default
//! action. Signals 32 and 33, which the C library reserves, are ignored, as under `make`. The command gets the caller's
//! descriptors and none of the runner's own. A closed standard stream becomes `/dev/null`.

use std::{
    ffi::{OsStr, OsString},
    io::{self, stdin},
    iter,
    os::{
        fd::{AsFd, OwnedFd},
        unix::process::CommandExt,
    },
    process::{Command, ExitCode},
};

use nix::{
    libc,
    sys::{
        signal::{SigSet, SigmaskHow, Signal as NixSignal, raise},
        signalfd::{SfdFlags, SignalFd, siginfo},
    },
};
use rustix::{
    event::{PollFd, PollFlags, poll},
    io::retry_on_intr,
    process::{Signal, getppid, set_parent_process_death_signal},
    stdio::{dup2_stderr, dup2_stdin, dup2_stdout},
};

use super::message::{self, ExecFailed, Start};

/// The first argument of the launcher. It keeps its released spelling, in which "gate" means the launcher.
pub(super) const ARGUMENT: &str = "--gate-of";

/// Arguments: the guardian's process id, the lock's name, the command.
pub(super) fn main(words: &[OsString]) -> ExitCode {
    let Ok(runner) = stdin().as_fd().try_clone_to_owned() else {
        return ExitCode::FAILURE;
    };
    if let Err(error) = launch(&runner, words) {
        let errno = error.raw_os_error().unwrap_or_default();
        drop(message::send(&runner, &ExecFailed { errno }));
    }
    ExitCode::FAILURE
}

/// Returns only if the command is not executed: with `Ok` if the runner is gone, or the termination has begun.
fn launch(runner: &OwnedFd, words: &[OsString]) -> io::Result<()> {
    let (guardian, words) = split(words)?;
    let (_name, words) = split(words)?;
    let (program, arguments) = split(words)?;
    // Nothing runs yet, so there is nothing for a signal to end.
    let mask = SigSet::all().thread_swap_mask(SigmaskHow::SIG_BLOCK)?;
    let guardian = guardian.to_str().and_then(|id| id.parse().ok());
    die_with(guardian)?;
    let is_terminated = await_runner(runner, guardian)?;
    let Some((Start { environment }, descriptors)) = message::receive_with(runner)? else {
        return Ok(());
    };
    adopt_streams(&descriptors)?;
    let pending = take(&signals_of(&SigSet::all())?)?;
    if is_terminated || pending.iter().any(|signal| is_termination(signal, guardian)) {
        return Ok(());
    }
    mask.thread_set_mask()?;
    // Other pending signals were meant for the launcher and are dropped.
    for signal in pending.iter().filter_map(typed) {
        raise(signal)?;
    }
    let mut command = Command::new(program);
    command.args(arguments);
    for (name, value) in environment {
        match value {
            Some(value) => command.env(name, value),
            None => command.env_remove(name),
        };
    }
    Err(command.exec())
}

/// Splits off the first argument. It is missing only if a user has typed the hidden option.
fn split(words: &[OsString]) -> io::Result<(&OsStr, &[OsString])> {
    let split = words.split_first().map(|(first, rest)| (first.as_os_str(), rest));
    split.ok_or_else(|| io::Error::other("this option is internal: only `cerrojo run` may use it"))
}

/// Makes the kernel kill this process, and later the command, when the guardian dies.
fn die_with(guardian: Option<i32>) -> io::Result<()> {
    set_parent_process_death_signal(Some(Signal::KILL))?;
    // The kernel sends no signal if the parent has died already.
    match guardian == getppid().map(|parent| parent.as_raw_nonzero().get()) {
        true => Ok(()),
        false => Err(io::Error::other("the guardian is gone")),
    }
}

/// Waits until the runner has sent its message or is gone. Returns whether the guardian's TERM came meanwhile.
///
/// Signals do not queue, so it takes each TERM when it comes. A stopped launcher cannot: there, another process's TERM hides the
/// guardian's, and the command starts and gets only KILL.
fn await_runner(runner: &OwnedFd, guardian: Option<i32>) -> io::Result<bool> {
    let terms = signals_of(&NixSignal::SIGTERM.into())?;
    let mut is_terminated = false;
    loop {
        let mut events = [PollFd::new(runner, PollFlags::IN), PollFd::new(&terms, PollFlags::IN)];
        retry_on_intr(|| poll(&mut events, None))?;
        is_terminated |= take(&terms)?.iter().any(|signal| is_termination(signal, guardian));
        let [from_runner, _] = events;
        if !from_runner.revents().is_empty() {
            return Ok(is_terminated);
        }
    }
}

fn signals_of(kinds: &SigSet) -> io::Result<SignalFd> {
    Ok(SignalFd::with_flags(kinds, SfdFlags::SFD_NONBLOCK | SfdFlags::SFD_CLOEXEC)?)
}

/// Takes the signals that have arrived while they were blocked.
fn take(signals: &SignalFd) -> io::Result<Vec<siginfo>> {
    Ok(iter::from_fn(|| signals.read_signal().transpose()).collect::<Result<_, _>>()?)
}

/// Whether this is the guardian's TERM. It forwards none before the command runs, so the lease is lost or about to end.
fn is_termination(signal: &siginfo, guardian: Option<i32>) -> bool {
    kind(signal) == Some(NixSignal::SIGTERM) && i32::try_from(signal.ssi_pid).ok() == guardian
}

/// A signal from the keyboard. It is meant for the command, which gets the terminal just before it starts.
fn typed(signal: &siginfo) -> Option<NixSignal> {
    kind(signal).filter(|_| signal.ssi_code == libc::SI_KERNEL)
}

fn kind(signal: &siginfo) -> Option<NixSignal> {
    NixSignal::try_from(i32::try_from(signal.ssi_signo).ok()?).ok()
}

fn adopt_streams(descriptors: &[OwnedFd]) -> io::Result<()> {
    let [stdin, stdout, stderr] = descriptors else {
        return Err(io::ErrorKind::InvalidData.into());
    };
    dup2_stdin(stdin)?;
    dup2_stdout(stdout)?;
    dup2_stderr(stderr)?;
    Ok(())
}
