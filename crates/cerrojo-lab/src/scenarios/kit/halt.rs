//! Why an attempt ends before its last step.

use std::io;

pub(crate) type Play<T = ()> = Result<T, Halt>;

#[derive(Debug)]
pub(crate) enum Halt {
    /// A step came too late for the next one, as on a machine that stalls. The case starts again.
    Missed(String),
    /// A server or a client did not do as told.
    Failed(io::Error),
}

impl From<io::Error> for Halt {
    fn from(error: io::Error) -> Self {
        Self::Failed(error)
    }
}

pub(crate) fn missed<T>(why: impl Into<String>) -> Play<T> {
    Err(Halt::Missed(why.into()))
}
