//! The errors of this store, and their kinds.
//!
//! An error rolls back its transaction. But a connection may end after the commit, and a pooler knows only that its connection
//! has gone. So the outcome is unknown unless it is certain that nothing was done: see `is_unknown`.

use std::{borrow::Cow, error::Error as StdError, io, sync::Arc, time::Duration};

use tokio_postgres::error::{DbError, Severity, SqlState};

pub(crate) use crate::net::error::CallError;
use crate::{
    ErrorKind,
    fence::Stale,
    net::{error::StoreError, tls::Unreadable},
};

#[derive(Debug, thiserror::Error)]
pub(crate) enum PgError {
    #[error(transparent)]
    Common(#[from] CallError),
    #[error(transparent)]
    Pem(#[from] Unreadable),
    #[error(
        "the system has no CA certificates: install the package ca-certificates, or name a file with `sslrootcert`"
    )]
    NoRoots,
    #[error("TLS cannot be set up: {0}")]
    Tls(#[source] rustls::Error),
    #[error("cannot connect{}", detail(.0))]
    Dial(#[source] tokio_postgres::Error),
    #[error("{0}")]
    Passfile(String),
    #[error("no password to connect with: {0}")]
    NoPassword(#[source] Box<dyn StdError + Send + Sync>),
    /// A login that worked before: passwords are rotated, and the new one does not arrive everywhere at once.
    #[error(transparent)]
    LoginRevoked(Box<PgError>),
    /// One failure of several requests.
    #[error(transparent)]
    Shared(Arc<PgError>),
    #[error("the call failed{}", detail(.0))]
    Call(#[source] tokio_postgres::Error),
    #[error("the tables were not created{}", detail(.0))]
    Init(#[source] tokio_postgres::Error),
    #[error("the server has closed the connection")]
    Closed,
    #[error("the request was not sent within {0:?}: earlier requests are still running")]
    NotSent(Duration),
    #[error(
        "no notification arrived within {0:?}; behind a pooler in transaction mode, set \
         `listen=HOST:PORT` to the server itself"
    )]
    NoNotifications(Duration),
    #[error(
        "the change was committed, but the synchronous standbys have not confirmed it: a failover may lose it"
    )]
    Unconfirmed,
    #[error(
        "the lock store {0} does not exist: run `cerrojo store init`, or Postgres::builder(url).init()"
    )]
    NoStore(String),
    #[error(
        "the store has schema {0}, which this version does not support: use the newer version \
         everywhere, and run its `cerrojo store init`"
    )]
    Version(i32),
    #[error(
        "the store was copied from another cluster, for example by pg_upgrade or a dump, so \
         its tokens could repeat. Run `cerrojo store init` to give it a new store id. Fences \
         must then adopt the new store"
    )]
    Moved,
    #[error(
        "the server is a standby and cannot grant locks: name the primary, or all servers of the cluster"
    )]
    Standby,
    #[error("the database's encoding is {0}: lock names need UTF8")]
    Encoding(String),
    #[error(
        "this address now leads to another store, whose tokens cannot be compared with the old ones"
    )]
    AnotherStore,
    #[error(
        "the server is on timeline {0}, but timeline {1} was seen before: an old primary \
         cannot grant locks after a failover"
    )]
    OldTimeline(i64, i64),
    #[error("another transaction holds the row of `{name}`{by}")]
    Busy {
        name: String,
        /// A colon and the blocking transactions, if they are known.
        by: String,
    },
    #[error("only some of the holders were broken: {0}")]
    BrokenInPart(Box<PgError>),
    #[error("these tables are too old {0}; run `cerrojo store init`")]
    TooOld(&'static str),
    #[error(
        "the guarded transaction did not begin within {0:?}: an earlier transaction of this \
         grant is still open, or the server is slow; nothing was changed"
    )]
    NotEntered(Duration),
    #[error(
        "`{0}` was not granted by the client's database: a guarded transaction must run in the locks' own database"
    )]
    WrongDatabase(String),
    #[error(
        "the connection ended before the commit, and nothing was changed; `{0}` may still be held"
    )]
    Undone(String),
}

/// Codes of our own functions.
const NOT_READ_COMMITTED: &str = "CR001";
pub(crate) const STALE: &str = "CR002";
pub(crate) const LOST: &str = "CR003";
const NEWER: &str = "CR004";
const OTHER_TABLES: &str = "CR006";

/// Errors that no retry can fix.
const NEVER: [SqlState; 13] = [
    SqlState::INVALID_PASSWORD,
    SqlState::INVALID_AUTHORIZATION_SPECIFICATION,
    SqlState::INVALID_CATALOG_NAME,
    SqlState::INVALID_SCHEMA_NAME,
    SqlState::UNDEFINED_TABLE,
    SqlState::UNDEFINED_FUNCTION,
    SqlState::UNDEFINED_COLUMN,
    SqlState::UNDEFINED_OBJECT,
    SqlState::INSUFFICIENT_PRIVILEGE,
    SqlState::SYNTAX_ERROR,
    SqlState::SEQUENCE_GENERATOR_LIMIT_EXCEEDED,
    SqlState::FEATURE_NOT_SUPPORTED,
    SqlState::DUPLICATE_TABLE,
];

/// The errors of a refused login.
const LOGIN: [SqlState; 2] =
    [SqlState::INVALID_PASSWORD, SqlState::INVALID_AUTHORIZATION_SPECIFICATION];

/// Errors after which all connections are replaced: the primary has become a standby, or the tables were dropped.
const ANOTHER: [&str; 5] = ["25006", "42883", "42P01", "3F000", OTHER_TABLES];

impl PgError {
    /// Marks the error as one that occurred while the tables were being created.
    pub(crate) fn of_init(self) -> Self {
        match self {
            Self::Call(error) => Self::Init(error),
            other => other,
        }
    }

    /// Marks the error as one of a reconnect. A refused login that has worked before is then worth retrying.
    pub(crate) fn later(self) -> Self {
        let is_of_login = match &self {
            Self::Passfile(_) => true,
            Self::Dial(error) => error.code().is_some_and(|code| LOGIN.contains(code)),
            _ => false,
        };
        if is_of_login { Self::LoginRevoked(Box::new(self)) } else { self }
    }

    /// Whether `init` has failed because the role lacks a privilege.
    pub(crate) fn lacks_right(&self) -> bool {
        matches!(self, Self::Init(error) if error.code() == Some(&SqlState::INSUFFICIENT_PRIVILEGE))
    }

    /// Whether the connection is still usable after this error.
    pub(crate) fn keeps_connection(&self) -> bool {
        match self {
            Self::Call(error) => error.as_db_error().is_some_and(|db_error| {
                !is_end(db_error) && !ANOTHER.contains(&db_error.code().code())
            }),
            _ => false,
        }
    }

    /// Whether the server ends the connection with this error.
    pub(crate) fn is_end(&self) -> bool {
        match self {
            Self::Dial(error) | Self::Call(error) => error.as_db_error().is_some_and(is_end),
            _ => false,
        }
    }

    /// Whether the primary or the tables may have changed.
    pub(crate) fn may_be_another_store(&self) -> bool {
        match self {
            Self::Call(error) => error.code().is_some_and(|code| ANOTHER.contains(&code.code())),
            _ => false,
        }
    }

    /// Whether the wait for a row lock has timed out.
    pub(crate) fn is_lock_timeout(&self) -> bool {
        matches!(self, Self::Call(error) if error.code() == Some(&SqlState::LOCK_NOT_AVAILABLE))
    }

    /// The built-in function that the role may not execute.
    fn refused_function(&self) -> Option<&str> {
        match self {
            Self::Shared(error) => error.refused_function(),
            Self::Dial(error) | Self::Call(error) | Self::Init(error) => {
                let db_error = error.as_db_error()?;
                let is_refused = *db_error.code() == SqlState::INSUFFICIENT_PRIVILEGE;
                let mut words =
                    db_error.message().split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
                words.find(|word| is_refused && word.starts_with("pg_"))
            }
            _ => None,
        }
    }

    fn known_advice(&self) -> &'static str {
        match self {
            Self::Shared(error) => error.known_advice(),
            Self::LoginRevoked(error) => error.known_advice(),
            Self::Common(CallError::DialTooSlow(_)) => {
                "; is it the right host and port, and is the server running?"
            }
            Self::Dial(error) if is_tls_error(error) => {
                "; TLS failed: check that `sslmode`, `sslrootcert`, `sslcert` and `sslkey` match the server"
            }
            Self::Init(_) if self.lacks_right() => {
                "; use a role with CREATE on the database, or the role that owns the schema and its objects"
            }
            Self::Dial(error) if is_other_protocol(error) => "; is it a PostgreSQL server?",
            Self::Dial(error) | Self::Call(error) | Self::Init(error) => advice(error),
            _ => "",
        }
    }
}

impl StoreError for PgError {
    const STORE: &str = "postgres";

    fn kind(&self) -> ErrorKind {
        match self {
            Self::Common(error) => error.kind(),
            Self::Passfile(_)
            | Self::Pem(_)
            | Self::NoRoots
            | Self::Tls(_)
            | Self::NoStore(_)
            | Self::Version(_)
            | Self::TooOld(_)
            | Self::WrongDatabase(_)
            | Self::Encoding(_) => ErrorKind::Invalid,
            Self::AnotherStore | Self::Moved => ErrorKind::Corrupt,
            Self::Dial(error) => kind_of_dial(error),
            Self::Shared(error) => error.kind(),
            Self::NoPassword(_)
            | Self::LoginRevoked(_)
            | Self::Standby
            | Self::OldTimeline(..)
            | Self::Busy { .. }
            | Self::NotSent(_)
            | Self::NoNotifications(_)
            | Self::NotEntered(_)
            | Self::Undone(_) => ErrorKind::Unavailable,
            Self::Call(error) | Self::Init(error) => kind_of_call(error),
            Self::Closed | Self::Unconfirmed | Self::BrokenInPart(_) => ErrorKind::Indeterminate,
        }
    }

    fn advice(&self) -> Cow<'static, str> {
        match self.refused_function() {
            Some(function) => format!(
                "; the role that owns the store needs this function: as a superuser, run \
                 GRANT EXECUTE ON FUNCTION pg_catalog.{function} TO that role"
            )
            .into(),
            None => self.known_advice().into(),
        }
    }

    fn is_replica(&self) -> bool {
        match self {
            Self::Standby => true,
            Self::Init(error) => error.code() == Some(&SqlState::READ_ONLY_SQL_TRANSACTION),
            Self::Shared(error) => error.is_replica(),
            _ => false,
        }
    }

    fn stale(&self) -> Option<Stale> {
        if let Self::Common(CallError::Stale(stale)) = self { Some(*stale) } else { None }
    }
}

/// The message of the server or the system, which the driver keeps in the error's source.
fn detail(error: &tokio_postgres::Error) -> String {
    match error.as_db_error() {
        Some(db_error) => {
            format!(
                ": {}: {} (SQLSTATE {})",
                db_error.severity(),
                db_error.message(),
                db_error.code().code()
            )
        }
        None => match error.source() {
            Some(source) => format!(": {source}"),
            None => format!(": {error}"),
        },
    }
}

/// The kind of a failure to connect. No request was sent, so the outcome is never unknown.
fn kind_of_dial(error: &tokio_postgres::Error) -> ErrorKind {
    match error.code() {
        Some(code) if NEVER.contains(code) => ErrorKind::Invalid,
        Some(_) => ErrorKind::Unavailable,
        None if is_io_error(error) => ErrorKind::Unavailable,
        // A wrong setting, such as a host name that TLS refuses, or an unsupported authentication method.
        None => ErrorKind::Invalid,
    }
}

fn kind_of_call(error: &tokio_postgres::Error) -> ErrorKind {
    let Some(db_error) = error.as_db_error() else {
        return ErrorKind::Indeterminate;
    };
    match db_error.code() {
        code if NEVER.contains(code) => ErrorKind::Invalid,
        _ if is_unknown(db_error) => ErrorKind::Indeterminate,
        code if [NOT_READ_COMMITTED, NEWER].contains(&code.code()) => ErrorKind::Invalid,
        code if [STALE, LOST].contains(&code.code()) => ErrorKind::Lost,
        code if ["XX001", "XX002"].contains(&code.code()) => ErrorKind::Corrupt,
        // An error has undone its transaction.
        _ => ErrorKind::Unavailable,
    }
}

fn is_io_error(error: &tokio_postgres::Error) -> bool {
    io_cause(error).map_or_else(|| error.is_closed(), |cause| !is_rustls_error(cause))
}

pub(crate) fn is_tls_error(error: &tokio_postgres::Error) -> bool {
    error.to_string().contains("TLS") || io_cause(error).is_some_and(is_rustls_error)
}

/// Without a user in the URL, the driver looks up the name of this process's user. Containers often have none.
pub(crate) fn dial_error(server: &tokio_postgres::Config, error: tokio_postgres::Error) -> PgError {
    let is_lookup = |cause: &io::Error| {
        cause.kind() == io::ErrorKind::NotFound || cause.to_string().ends_with(" record")
    };
    // A missing unix socket is `NotFound` too, but comes before the connection.
    let is_connected = error.to_string().contains("communicating");
    if server.get_user().is_none() && is_connected && io_cause(&error).is_some_and(is_lookup) {
        let why = "the URL names no user, and this process's user has no name: write postgres://USER@HOST/DATABASE";
        return CallError::Config(why.to_owned()).into();
    }
    PgError::Dial(error)
}

/// Whether the peer speaks another protocol.
fn is_other_protocol(error: &tokio_postgres::Error) -> bool {
    use io::ErrorKind::{InvalidData, InvalidInput, Other};
    io_cause(error).is_some_and(|cause| {
        matches!(cause.kind(), InvalidData | InvalidInput | Other) && !is_rustls_error(cause)
    })
}

fn io_cause(error: &tokio_postgres::Error) -> Option<&io::Error> {
    let mut source = error.source();
    while let Some(cause) = source {
        if let Some(error) = cause.downcast_ref() {
            return Some(error);
        }
        source = cause.source();
    }
    None
}

fn is_rustls_error(error: &io::Error) -> bool {
    error.get_ref().is_some_and(|inner| inner.is::<rustls::Error>())
}

fn advice(error: &tokio_postgres::Error) -> &'static str {
    let Some(db_error) = error.as_db_error() else {
        return "";
    };
    match db_error.code().code() {
        "28P01" | "28000" => "; user, password or pg_hba.conf is wrong",
        "3D000" => "; create the database, or name another",
        "3F000" | "42883" | "42P01" => {
            "; run `cerrojo store init`, or Postgres::builder(url).init()"
        }
        "42501" => "; run `cerrojo store init --grant ROLE` to give the role its privileges",
        "53300" => "; the server has no connection left: raise max_connections, or use a pooler",
        "53100" => "; the server's disk is full",
        "25006" => {
            "; the server is a standby or read-only: name the primary, or all servers of the cluster"
        }
        NOT_READ_COMMITTED => {
            "; run ALTER ROLE ... SET default_transaction_isolation = 'read committed'"
        }
        "08P01" if db_error.message().contains("startup parameter") => {
            "; behind PgBouncer, remove the startup parameters that it does not support"
        }
        _ => "",
    }
}

/// The SQLSTATE prefixes of unknown outcomes: connection errors (PgBouncer always uses 08P01), and "statement
/// completion unknown".
const OPEN: [&str; 2] = ["08", "40003"];
/// Ends of a connection that was idle: no statement was under way.
const IDLE: [&str; 2] = ["25P03", "57P05"];
/// PgBouncer's messages for a statement that has reached no server.
const NOT_PASSED_ON: [&str; 4] = [
    "query_wait_timeout",
    "client_login_timeout",
    "server login has been failing",
    "pgbouncer cannot connect to server",
];
/// The routine in which the server stops waiting for synchronous standbys. Unlike the message, it is not translated.
const GIVES_UP_STANDBYS: &str = "SyncRepWaitForLSN";

/// Whether a statement may have taken effect despite this error.
fn is_unknown(error: &DbError) -> bool {
    is_unknown_code(error.code().code(), is_end(error), error.message())
}

/// Whether this error ends the connection.
fn is_end(error: &DbError) -> bool {
    let is_fatal = match error.parsed_severity() {
        Some(severity) => matches!(severity, Severity::Fatal | Severity::Panic),
        // A pooler sends only the severity's text field.
        None => error.severity() == "FATAL",
    };
    is_fatal || error.code().code().starts_with("08")
}

fn is_unknown_code(code: &str, is_end: bool, words: &str) -> bool {
    let is_certain = IDLE.contains(&code)
        || code == "08P01" && NOT_PASSED_ON.iter().any(|known| words.starts_with(known));
    (is_end || OPEN.iter().any(|known| code.starts_with(known))) && !is_certain
}

/// Whether a commit that is answered with success may be on no standby, so that a failover forgets it.
pub(crate) fn is_unconfirmed(notice: &DbError) -> bool {
    notice.routine() == Some(GIVES_UP_STANDBYS)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_outcome_is_unknown_without_a_certain_rollback() {
        for (code, is_end, words, is_unknown) in [
            ("08P01", true, "server conn crashed?", true),
            ("08P01", true, "query_timeout", true),
            ("08P01", true, "query_wait_timeout", false),
            ("08P01", true, "server login has been failing, try again later", false),
            ("08006", false, "", true),
            ("08007", false, "", true),
            ("40003", false, "", true),
            ("57P01", true, "terminating connection due to administrator command", true),
            ("57P02", true, "", true),
            ("25P04", true, "terminating connection due to transaction timeout", true),
            ("25P03", true, "", false),
            ("57P05", true, "", false),
            ("40001", false, "", false),
            ("57014", false, "canceling statement due to user request", false),
            ("53100", false, "query_wait_timeout", false),
        ] {
            assert_eq!(is_unknown_code(code, is_end, words), is_unknown, "{code} {words}");
        }
    }
}
