//! Which errors of a server or pooler leave the outcome of a statement unknown.
//!
//! An error rolls back its transaction. But a connection may end after the commit, and a pooler knows only that its
//! connection has gone. So the outcome is unknown unless it is certain that nothing was done.

use tokio_postgres::error::{DbError, Severity};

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

/// Whether the statement that failed so may have been done.
pub(crate) fn is_unknown(error: &DbError) -> bool {
    is_unknown_code(error.code().code(), is_end(error), error.message())
}

/// Whether this error ends the connection.
pub(crate) fn is_end(error: &DbError) -> bool {
    let is_fatal = match error.parsed_severity() {
        Some(severity) => matches!(severity, Severity::Fatal | Severity::Panic),
        // A pooler says it in one form only.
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
