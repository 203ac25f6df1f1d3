//! The errors that the stores have in common, and how a store's error becomes the one that the user sees.

use std::{borrow::Cow, time::Duration};

use crate::{Error, ErrorKind, LockName, Result, StoreId, fence::Stale, spi::CALL_LIMIT};

/// The errors that several stores have in common. Each store's error type wraps them, and adds its own advice.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CallError {
    #[error("{0}")]
    Config(String),
    #[error("no connection within {0:?}")]
    DialTooSlow(Duration),
    #[error("no answer within {0:?}")]
    NoAnswer(Duration),
    #[error("the request was cancelled because its Tokio runtime shut down")]
    Abandoned,
    #[error("unexpected answer from the server: {0}")]
    Answer(String),
    #[error("{0}")]
    SessionRuntime(#[source] Error),
    #[error("the session has ended")]
    SessionEnded,
    #[error("{0}")]
    Stale(Stale),
    #[error("`{0}` is not held by this owner any more")]
    NotHeld(LockName),
    #[error("this hold only reads `{0}`: a guarded write needs an exclusive hold or permits")]
    OnlyReads(LockName),
    #[error("the claim on `{0}` belongs to another store, {1}")]
    OtherStore(LockName, StoreId),
    #[error(
        "nothing was written: for {CALL_LIMIT:?}, others have looked up, renewed or resumed the hold of `{0}` again and \
         again, which voids a write that is under way; look it up once for each grant, and share the result"
    )]
    Voided(LockName),
    #[error(
        "the lease of `{0}` keeps being moved or changed: other clients renew or resume it at the same time, or make \
         guarded writes"
    )]
    KeptMoving(LockName),
}

impl CallError {
    pub(crate) fn kind(&self) -> ErrorKind {
        match self {
            Self::Config(_) | Self::OnlyReads(_) | Self::OtherStore(..) => ErrorKind::Invalid,
            Self::DialTooSlow(_) | Self::Voided(_) | Self::KeptMoving(_) => ErrorKind::Unavailable,
            Self::NoAnswer(_) | Self::Abandoned | Self::Answer(_) => ErrorKind::Indeterminate,
            Self::SessionRuntime(error) => error.kind(),
            Self::SessionEnded | Self::Stale(_) | Self::NotHeld(_) => ErrorKind::Lost,
        }
    }
}

/// The private error type of a store that is reached over a network.
pub(crate) trait StoreError: std::error::Error + Send + Sync + Sized + 'static {
    /// The store's name in messages.
    const STORE: &str;

    fn kind(&self) -> ErrorKind;

    /// The end of the message, with its separator: what the user can do.
    fn advice(&self) -> Cow<'static, str>;

    /// The refusal of a guarded write, which the user finds as the error's source.
    fn stale(&self) -> Option<Stale> {
        None
    }

    /// Whether the server is a replica or standby.
    fn is_replica(&self) -> bool {
        false
    }

    fn message(&self, endpoint: &str) -> String {
        format!("{} at {endpoint}: {self}{}", Self::STORE, self.advice())
    }

    /// The error that the user sees, naming the servers.
    fn at(self, endpoint: &str) -> Error {
        let error = Error::new(self.kind(), self.message(endpoint));
        match self.stale() {
            Some(stale) => error.with_source(stale),
            None => error.telling(self),
        }
    }

    /// The error that the user sees if the first connection fails.
    fn at_first(self, endpoint: &str) -> Error {
        Error::new(self.kind_at_first(), self.message(endpoint)).telling(self)
    }

    /// At the first connection, a replica means a mistake in the URL. Later it means that a failover is in progress.
    fn kind_at_first(&self) -> ErrorKind {
        if self.is_replica() { ErrorKind::Invalid } else { self.kind() }
    }

    /// The error that the user sees for a mistake in the settings, before any server is involved.
    fn plain(self) -> Error {
        Error::new(self.kind(), format!("{}: {self}{}", Self::STORE, self.advice())).telling(self)
    }
}

/// [`StoreError::at`] for a result.
pub(crate) trait At<T> {
    fn at(self, endpoint: &str) -> Result<T>;
}

impl<T, E: StoreError> At<T> for Result<T, E> {
    fn at(self, endpoint: &str) -> Result<T> {
        self.map_err(|error| StoreError::at(error, endpoint))
    }
}
