//! What the store and the fence in MySQL share: values and names in SQL, requests of several statements, and error codes.
//!
//! Statements are sent as text, because a prepared one costs a round trip and ties a proxy to one server connection. Texts are
//! written in hexadecimal, so no character set and no SQL mode changes what they mean.

use std::fmt::{self, Write};

use mysql_async::{Row, prelude::Queryable};

/// Both servers have these codes.
pub(crate) const NO_RIGHT: u16 = 1142;
pub(crate) const NO_TABLE: u16 = 1146;
/// A wait for a row has timed out, or `NOWAIT` has refused it.
pub(crate) const ROW_IS_LOCKED: [u16; 2] = [1205, 3572];
/// The transaction was rolled back: after a deadlock or a conflict in a cluster, or because its snapshot was too old. With the
/// last code, a savepoint is gone, and so is the transaction that had it.
const ROLLED_BACK: [u16; 4] = [1213, 3101, 1020, 1305];

/// Without `NO_AUTO_CREATE_USER`, MariaDB's `GRANT` makes a missing account, with no password. MySQL refuses that word.
pub(crate) const SET_MODE: &str = "SET sql_mode = CONCAT('STRICT_ALL_TABLES,NO_ENGINE_SUBSTITUTION', \
                                   REPEAT(',NO_AUTO_CREATE_USER', VERSION() LIKE '%MariaDB%'))";

/// Bytes as an SQL literal.
pub(crate) struct Hex<T>(pub(crate) T);

impl<T: AsRef<[u8]>> fmt::Display for Hex<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("X'")?;
        let mut digits = self.0.as_ref().iter().flat_map(|byte| [byte >> 4, byte & 15]);
        digits.try_for_each(|digit| {
            f.write_char(char::from_digit(digit.into(), 16).unwrap_or('0'))
        })?;
        f.write_str("'")
    }
}

/// Puts these literals in place of the statement's last question marks.
pub(crate) fn filled_in(statement: &str, literals: &[&dyn fmt::Display]) -> String {
    let mut parts = Vec::from_iter(statement.rsplitn(literals.len() + 1, '?'));
    let start = parts.pop().unwrap_or_default().to_owned();
    let rest = literals.iter().zip(parts.iter().rev());
    rest.fold(start, |text, (literal, part)| format!("{text}{literal}{part}"))
}

/// Quotes the name of a database, an account or a host.
pub(crate) fn quoted(name: &str) -> String {
    format!("`{}`", name.replace('`', "``"))
}

/// Quotes the name of a table. It must be in lower case, because servers differ in whether case counts.
pub(crate) fn quoted_table(name: &str) -> Result<String, String> {
    let is_fit = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '_';
    match (1..=64).contains(&name.len()) && name.chars().all(is_fit) {
        true => Ok(quoted(name)),
        false => Err(format!("the table {name:?} must be 1 to 64 characters of a-z, 0-9 and _")),
    }
}

/// The SQL that makes a table, and then grants these rights on it to each `USER` or `USER@HOST`.
pub(crate) fn set_up_sql(
    (table, create): (&str, &str),
    rights: &str,
    accounts: &[impl AsRef<str>],
) -> Result<String, String> {
    let grant = |account: &str| {
        let parts = Vec::from_iter(account.rsplitn(2, '@').map(|it| it.trim_matches(['\'', '`'])));
        if parts.iter().any(|part| part.is_empty() || part.contains(char::is_control)) {
            return Err(format!("the account {account:?} must be USER or USER@HOST"));
        }
        let account = Vec::from_iter(parts.into_iter().rev().map(quoted)).join("@");
        Ok(format!("GRANT {rights} ON {table} TO {account};\n"))
    };
    let grants: Result<String, _> = accounts.iter().map(|it| grant(it.as_ref())).collect();
    Ok(format!("{SET_MODE};\n{create}{}", grants?))
}

/// What all statements of one request have answered.
#[derive(Default)]
pub(crate) struct Answers {
    pub(crate) rows: Vec<Row>,
    pub(crate) changed_rows: u64,
}

/// Sends statements in one round trip. The server stops at the first one that fails.
///
/// **Galera can roll a transaction back between two statements of one request, and report no error.** So a statement whose success
/// matters is sent alone, or a savepoint shows later that the transaction is still the same.
pub(crate) async fn send(to: &mut impl Queryable, sql: &str) -> mysql_async::Result<Answers> {
    let (mut results, mut answers) = (to.query_iter(sql.trim_end()).await?, Answers::default());
    loop {
        if results.columns_ref().is_empty() {
            answers.changed_rows += results.affected_rows();
        }
        if results.is_empty() {
            // The error of a later statement shows only here.
            return results.drop_result().await.map(|()| answers);
        }
        answers.rows.extend(results.collect::<Row>().await?);
    }
}

/// The code of an error that the server has sent.
pub(crate) fn code_of(error: &mysql_async::Error) -> Option<u16> {
    match error {
        mysql_async::Error::Server(said) => Some(said.code),
        _ => None,
    }
}

/// Whether another transaction was in the way, so that a retry may succeed.
pub(crate) fn is_busy(error: &mysql_async::Error) -> bool {
    code_of(error).is_some_and(|code| ROW_IS_LOCKED.contains(&code) || ROLLED_BACK.contains(&code))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_users_text_stays_text() {
        let sql = filled_in("UPDATE `a?` WHERE a = ? AND b = ?;", &[&Hex("'?\\é"), &7]);
        assert_eq!(sql, "UPDATE `a?` WHERE a = X'273f5cc3a9' AND b = 7;");
        let sql = set_up_sql(("`t`", ""), "SELECT", &["a`; --", "'b@c'@'10.%'", "d@e@f"]).unwrap();
        for wanted in ["TO `a``; --`;", "TO `b@c`@`10.%`;", "TO `d@e`@`f`;"] {
            assert!(sql.contains(wanted), "{sql}");
        }
        for account in ["", "a@", "@b", "a\n"] {
            assert!(set_up_sql(("`t`", ""), "SELECT", &[account]).is_err(), "{account}");
        }
        assert!(["", "Lock", "a`b", "a.b"].iter().all(|name| quoted_table(name).is_err()));
    }
}
