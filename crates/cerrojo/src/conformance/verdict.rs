//! The result of a case.

use std::{error::Error, fmt, panic::Location};

/// The result of a case.
pub(crate) type Verdict = Result<(), Failure>;

/// Why a case failed, and where.
pub(crate) struct Failure(String);

impl Failure {
    #[track_caller]
    pub(crate) fn new(why: impl fmt::Display) -> Self {
        let place = Location::caller();
        Self(format!("{}:{}: {why}", place.file(), place.line()))
    }
}

impl<E: Error> From<E> for Failure {
    #[track_caller]
    fn from(error: E) -> Self {
        let mut why = error.to_string();
        let mut source = error.source();
        while let Some(cause) = source {
            let cause_said = cause.to_string();
            if !why.contains(&cause_said) {
                why = format!("{why}: {cause_said}");
            }
            source = cause.source();
        }
        Self::new(why)
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl fmt::Debug for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// Ends the case with a failure unless the condition holds.
macro_rules! check {
    ($condition:expr, $($why:tt)+) => {
        if !$condition {
            return Err($crate::conformance::verdict::Failure::new(format!($($why)+)));
        }
    };
}
pub(crate) use check;
