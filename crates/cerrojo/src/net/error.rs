//! Turns a store's own error into the one that the user sees.

use std::borrow::Cow;

use crate::{Error, ErrorKind, Result, fence::Stale};

/// The private error type of a store on servers.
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

    /// The same for the first connection.
    fn at_first(self, endpoint: &str) -> Error {
        Error::new(self.kind_at_first(), self.message(endpoint)).telling(self)
    }

    /// A replica at the first connection is a mistake. Later it is a failover in progress.
    fn kind_at_first(&self) -> ErrorKind {
        if self.is_replica() { ErrorKind::Invalid } else { self.kind() }
    }

    /// For an error in the settings, before any server is involved.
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
