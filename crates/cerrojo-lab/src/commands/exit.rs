//! How a command ends.

use std::io;

use crate::judge::Ruling;

/// The exit codes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Exit {
    /// All holds, or each scenario went as expected.
    Good = 0,
    /// A violation, or a scenario that did not go as expected.
    Violated = 1,
    /// Wrong arguments, or a file that is no history.
    BadInput = 2,
    /// Too little evidence for a verdict.
    NotDecided = 3,
    /// A program is missing, or a server did not do as told.
    CannotRun = 4,
}

impl From<Ruling> for Exit {
    fn from(ruling: Ruling) -> Self {
        match ruling {
            Ruling::Holds => Self::Good,
            Ruling::Violated => Self::Violated,
            Ruling::NotDecided | Ruling::NothingToJudge => Self::NotDecided,
        }
    }
}

/// A command that has no result.
#[derive(Debug)]
pub(super) struct Failure {
    pub(super) exit: Exit,
    pub(super) message: String,
}

impl Failure {
    pub(super) fn bad_input(message: impl Into<String>) -> Self {
        Self { exit: Exit::BadInput, message: message.into() }
    }
}

impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Self {
        Self { exit: Exit::CannotRun, message: error.to_string() }
    }
}
