//! `cerrojo run`: a command under a lock.

mod environment;
mod exec_error;
mod hold;
mod release;
mod runner;

use std::{
    ffi::OsString, io, os::unix::process::ExitStatusExt, process::ExitStatus, time::Duration,
};

use cerrojo::{AnyGuard, AnyLocker, BoundTo, Error, ErrorKind, Instant, LockName, Result};

use self::runner::{Ended, Runner};
use crate::{
    args::RunArgs,
    exit::{Exit, Failure},
    guardian::{Guarded, Lease},
    output::Output,
    signals::{Children, Signals},
    store,
    waiting::{self, Acquisition, Waited, unless_interrupted},
};

/// The arguments of a run that has a command.
struct Run<'a> {
    args: &'a RunArgs,
    words: &'a [OsString],
    store: &'a str,
    output: Output,
}

pub(crate) async fn run(args: RunArgs, store: &str, output: Output) -> Result<Exit, Failure> {
    args.check()?;
    output.check_name(&args.name);
    let outcome = match args.words() {
        Some(words) => Run { args: &args, words: &words, store, output }.guarded().await,
        None => hold::run(&args, store, output).await,
    };
    outcome.map_err(|failure| failure.with_conflict_code(args.lock_args.conflict_exit_code))
}

impl Run<'_> {
    async fn guarded(&self) -> Result<Exit, Failure> {
        let mut children = Children::watch()?;
        let signals = Signals::catch()?;
        let guarded = Guarded::start(&self.args.name, self.words)?;
        let outcome = self.connect_and_run(&guarded, signals, &mut children).await;
        guarded.close(&mut children).await;
        outcome
    }

    /// The guardian starts while the store is opened: both are needed before the lock can be asked for.
    async fn connect_and_run(
        &self,
        guarded: &Guarded,
        mut signals: Signals,
        children: &mut Children,
    ) -> Result<Exit, Failure> {
        let store = store::connect_to_acquire(self.store, &self.args.lock_args, self.output);
        let both = async { tokio::try_join!(store, guarded.started()) };
        let (store, group) = match unless_interrupted(&mut signals, both).await {
            Waited::Ready(both) => both?,
            Waited::Interrupted(signal) => return Ok(signal.into()),
        };
        let mut runner = Runner::new(guarded, group, signals, children);
        let outcome = self.under_lock(&store, &mut runner).await;
        if !runner.has_given_up() {
            store::close(&store, self.output).await;
            runner.settled();
        }
        runner.signal_own_group();
        outcome
    }

    async fn under_lock(
        &self,
        store: &AnyLocker,
        runner: &mut Runner<'_>,
    ) -> Result<Exit, Failure> {
        let Run { args, output, .. } = self;
        let RunArgs { name, ttl, lock_args, .. } = args;
        // With `--hold-at-least` the lease must outlive all processes, so it is bound to none.
        let bound_to = args.hold_at_least.map_or(runner.bound_to(), |_| BoundTo::Nothing);
        let request = Acquisition { name, ttl: *ttl, lock_args, bound_to };
        // When a signal comes first, dropping the acquisition makes it leave the store's queue.
        let acquire = waiting::acquire(store, request, *output);
        let guard = match runner.meanwhile(acquire).await? {
            Waited::Ready(guard) => guard?,
            Waited::Interrupted(signal) => return Ok(signal.into()),
        };
        let since = Instant::now();
        let ended = self.run_command(&guard, runner).await;
        let remaining = |ended| release::remaining_hold(args.hold_at_least, since, ended);
        // The command is gone by now, so the next holder may come.
        let released = match ended.as_ref().ok().and_then(remaining) {
            Some(rest) => release::after(store, guard, *ttl, rest, runner).await,
            None => release::now(guard, runner).await,
        };
        self.conclude(ended, released)
    }

    async fn run_command(
        &self,
        guard: &AnyGuard,
        runner: &mut Runner<'_>,
    ) -> Result<Ended, Failure> {
        let signal = guard.signal();
        let valid_until = signal.valid_until().ok_or_else(|| lost_at_once(&self.args.name))?;
        let nanos = |length: Duration| u64::try_from(length.as_nanos()).unwrap_or(u64::MAX);
        let lease = Lease {
            store: self.store.to_owned(),
            name: self.args.name.to_string(),
            owner: *guard.owner().as_bytes(),
            valid_until_ns: valid_until.as_nanos(),
            ttl_ns: nanos(self.args.ttl.get()),
            grace_ns: nanos(self.args.grace()),
            on_lost: self.args.on_lost,
        };
        let environment = environment::of_command(guard, self.store, runner.command());
        runner.start_command(lease, &environment)?;
        Ok(runner.until_gone(&signal, valid_until).await)
    }

    /// A lost lease overrides the command's exit status. A release with an unknown outcome is only a warning.
    fn conclude(
        &self,
        ended: Result<Ended, Failure>,
        released: Result<()>,
    ) -> Result<Exit, Failure> {
        let name = &self.args.name;
        let lost = match released {
            Err(error) if error.kind() == ErrorKind::Lost => Some(error),
            Err(error) => {
                self.output.warning(&error);
                None
            }
            Ok(()) => None,
        };
        match (ended?, lost) {
            (Ended::ByUs, _) => Err(ended_early(name)),
            (Ended::ByItself(_), Some(error)) => Err(lost_unnoticed(name, error)),
            (Ended::ByItself(status), None) => Ok(exit_of(status)),
            (Ended::ExecFailed(error), _) => Err(self.exec_error(error)),
            (Ended::WithItsGuardian, Some(_)) => Err(ended_early(name)),
            (Ended::WithItsGuardian, None) => Err(ended_with_its_guardian()),
        }
    }

    fn exec_error(&self, error: io::Error) -> Failure {
        let program = self.words.first().cloned().unwrap_or_default();
        Failure::spawn(&program, exec_error::explained(&program, error))
    }
}

/// Converts the command's exit status into ours.
fn exit_of(status: ExitStatus) -> Exit {
    match (status.code(), status.signal()) {
        (Some(code), _) => Exit::Child(u8::try_from(code & 0xFF).unwrap_or(u8::MAX)),
        (None, Some(signal)) => Exit::Signal(signal),
        (None, None) => Exit::Child(u8::MAX),
    }
}

fn lost(message: String) -> Error {
    Error::new(ErrorKind::Lost, message)
}

fn lost_at_once(name: &LockName) -> Failure {
    lost(format!("the lease of `{name}` was lost before the command could start")).into()
}

fn ended_early(name: &LockName) -> Failure {
    lost(format!("the lease of `{name}` could not be kept, so the command was ended")).into()
}

fn lost_unnoticed(name: &LockName, error: Error) -> Failure {
    let message = format!(
        "the lease of `{name}` was lost before the command ended: someone else may have held the lock at the same time"
    );
    lost(message).with_source(error).into()
}

fn ended_with_its_guardian() -> Failure {
    Failure::system("the command was ended", io::Error::other("its guardian is gone"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_end_is_passed_on_as_a_shell_would() {
        assert_eq!(exit_of(ExitStatus::from_raw(7 << 8)), Exit::Child(7));
        assert_eq!(exit_of(ExitStatus::from_raw(255 << 8)), Exit::Child(255));
        assert_eq!(exit_of(ExitStatus::from_raw(9)), Exit::Signal(9));
    }
}
