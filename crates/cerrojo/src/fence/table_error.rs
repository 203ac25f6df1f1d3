//! The errors of fences that are kept in an SQL table.

use std::error::Error as StdError;

use super::{OtherLock, ReadOnly, Stale};
use crate::StoreId;

/// Why a transaction was not admitted. It can only be rolled back.
#[non_exhaustive]
#[derive(Debug, thiserror::Error)]
pub enum TableError {
    /// The holder has been overtaken. Do nothing more for it.
    #[error(transparent)]
    Stale(#[from] Stale),
    /// A reader's token was given to `admit`. A transaction that only reads calls `admit_read`.
    #[error(transparent)]
    ReadOnly(#[from] ReadOnly),
    /// The token is from another store than the earlier ones, so it cannot be compared.
    ///
    /// When the store was replaced on purpose, tell the fence by `FenceTable::adopt`.
    #[error(
        "the fence of {resource:?} accepts tokens of store {expected}, but this token is from \
         store {presented}: if the store was replaced, the fence has to adopt the new one \
         first"
    )]
    OtherStore {
        /// The name of the resource.
        resource: String,
        /// The store that the fence knows.
        expected: StoreId,
        /// The store that was named with the token.
        presented: StoreId,
    },
    /// A conflict with another transaction: a serialization failure, a deadlock, a wait that timed out. Roll back and retry.
    #[error(
        "another transaction used the fence of {resource:?} at the same time: roll back and retry"
    )]
    Busy {
        /// The name of the resource.
        resource: String,
        /// The driver's error.
        source: Box<dyn StdError + Send + Sync>,
    },
    /// The server refused, or could not be asked.
    #[error("cannot {what}{}", said(&**source))]
    Failed {
        /// The action that failed.
        what: &'static str,
        /// The driver's error.
        source: Box<dyn StdError + Send + Sync>,
    },
    /// The fence is bound to another lock name.
    #[error(transparent)]
    OtherLock(#[from] OtherLock),
}

impl TableError {
    pub(super) fn failed(
        what: &'static str,
        source: impl Into<Box<dyn StdError + Send + Sync>>,
    ) -> Self {
        Self::Failed { what, source: source.into() }
    }
}

/// The server's message, which the driver leaves to the source, and advice.
fn said(error: &(dyn StdError + Send + Sync + 'static)) -> String {
    #[cfg(feature = "postgres")]
    if let Some(said) = error.downcast_ref().and_then(tokio_postgres::Error::as_db_error) {
        return said_by_postgres(said);
    }
    #[cfg(feature = "mysql")]
    if let Some(mysql_async::Error::Server(said)) = error.downcast_ref() {
        return said_by_mysql(said);
    }
    format!(": {error}")
}

#[cfg(feature = "mysql")]
fn said_by_mysql(said: &mysql_async::ServerError) -> String {
    use crate::net::mysql::{NO_RIGHT, NO_TABLE};

    let advice = match said.code {
        NO_TABLE | NO_RIGHT => {
            "; call FenceTable::init to create the table and grant its privileges"
        }
        _ => "",
    };
    format!(": {} (error {}){advice}", said.message, said.code)
}

#[cfg(feature = "postgres")]
fn said_by_postgres(said: &tokio_postgres::error::DbError) -> String {
    let advice = match said.code().code() {
        "3F000" | "42883" | "42P01" => {
            "; call FenceTable::init to create the table and its functions"
        }
        "42501" => "; call FenceTable::init to give the role its privileges",
        "25006" => {
            "; the fence records the token even for a read, so it does not work in a READ \
             ONLY transaction or on a standby"
        }
        _ => "",
    };
    format!(": {} (SQLSTATE {}){advice}", said.message(), said.code().code())
}
