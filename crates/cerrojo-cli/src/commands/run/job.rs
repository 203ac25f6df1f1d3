//! A command under locks that are held: its start, and what its end means. `run` and `lead` share this.

use std::{
    ffi::OsString, io, os::unix::process::ExitStatusExt, process::ExitStatus, time::Duration,
};

use cerrojo::{AnyGuard, AnyLocker, Error, ErrorKind, Result};

use super::{
    environment, exec_error, renewals,
    runner::{Ended, Runner},
};
use crate::{
    args::{JobArgs, OnLost},
    exit::{Exit, Failure},
    guardian::Assignment,
    names::Names,
    output::Output,
    request::Held,
    store,
};

/// A command, and the names that it runs under.
pub(crate) struct Job<'a> {
    pub(crate) names: &'a Names,
    pub(crate) args: &'a JobArgs,
    pub(crate) words: &'a [OsString],
    pub(crate) on_lost: OnLost,
    /// The store's URL.
    pub(crate) store: &'a str,
    pub(crate) output: Output,
}

impl Job<'_> {
    /// Ready when the command and its descendants are gone.
    pub(crate) async fn run(&self, held: &Held, runner: &mut Runner<'_>) -> Result<Ended, Failure> {
        let valid_until = held.valid_until().ok_or_else(|| lost_at_once(self.names, held))?;
        let nanos = |length: Duration| u64::try_from(length.as_nanos()).unwrap_or(u64::MAX);
        let lock = |guard: &AnyGuard| (guard.name().to_string(), *guard.owner().as_bytes());
        let assignment = Assignment {
            store: self.store.to_owned(),
            locks: held.iter().map(lock).collect(),
            valid_until_ns: valid_until.as_nanos(),
            ttl_ns: nanos(self.args.ttl.get()),
            grace_ns: nanos(self.args.grace()),
            on_lost: self.on_lost,
        };
        let environment = environment::of_command(held, self.names, self.store, runner.command());
        let warnings =
            renewals::warn_of_failures(held, assignment.left_at_termination(), self.output);
        runner.start_command(assignment, &environment)?;
        tokio::select! {
            biased;
            never = warnings => match never {},
            ended = runner.until_gone(held, valid_until) => Ok(ended),
        }
    }

    /// The last steps before the program ends.
    pub(crate) async fn close(
        &self,
        store: &AnyLocker,
        runner: &Runner<'_>,
        outcome: &Result<Exit, Failure>,
    ) {
        if !runner.guardian_releases() {
            match store::try_close(store).await {
                Err(error) if !is_loss(outcome) => self.output.warning(&error),
                _ => {}
            }
            runner.settled();
        }
        runner.signal_own_group();
    }

    /// A lost lease overrides the command's exit status. A release with an unknown outcome is only a warning, and after a
    /// loss not even that.
    pub(crate) fn conclude(
        &self,
        ended: Result<Ended, Failure>,
        released: Result<()>,
        tokens: &str,
    ) -> Result<Exit, Failure> {
        let names = self.names;
        let lost = match released {
            Err(error) if error.kind() == ErrorKind::Lost => Some(error),
            Err(_) if matches!(ended, Ok(Ended::Terminated)) => None,
            Err(error) => {
                self.output.warning(&error);
                None
            }
            Ok(()) => None,
        };
        match (ended?, lost) {
            (Ended::Terminated, lost) => Err(ended_early(names, tokens, lost)),
            (Ended::ByItself(_), Some(error)) => Err(lost_unnoticed(names, tokens, error)),
            (Ended::ByItself(status), None) => Ok(exit_of(status)),
            (Ended::ExecFailed(error), _) => Err(self.exec_error(error)),
            (Ended::WithItsGuardian, lost @ Some(_)) => Err(ended_early(names, tokens, lost)),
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

/// After a loss, a release that fails is no news.
pub(super) fn is_loss(outcome: &Result<Exit, Failure>) -> bool {
    outcome.as_ref().is_err_and(|failure| failure.exit() == Exit::LeaseLost)
}

fn lost_at_once(names: &Names, held: &Held) -> Failure {
    let (name, tokens) = (names.joined("or"), renewals::tokens(held));
    lost(format!("the lease of {name} was lost before the command could start{tokens}")).into()
}

/// Of several names, the error of the release tells which was lost.
fn ended_early(names: &Names, tokens: &str, released: Option<Error>) -> Failure {
    let name = names.joined("or");
    let error =
        lost(format!("the lease of {name} could not be kept, so the command was ended{tokens}"));
    match released.filter(|_| names.are_several()) {
        Some(which) => error.with_source(which).into(),
        None => error.into(),
    }
}

fn lost_unnoticed(names: &Names, tokens: &str, error: Error) -> Failure {
    let name = names.joined("or");
    let message = format!(
        "the lease of {name} was lost before the command ended{tokens}: someone else may have held the lock at the same time"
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
