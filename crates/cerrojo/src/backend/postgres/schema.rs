//! Creates the tables and functions, or brings them up to date.
//!
//! `is_up_to_date` compares the body of each function with the server's copy. So any change inside a body, even of a comment,
//! makes existing stores count as out of date.
//!
//! Clients of all releases share a store. So a new function gets a name of its own, because an overload would break existing
//! `GRANT` scripts. No existing table gets a new column, because `ALTER TABLE` would wait for a running dump, with all clients
//! behind it.

use tokio_postgres::types::Type;

use super::{
    config::{Builder, Config, endpoint},
    connection::{self, Connection, OTHERS_LIMIT, VERSION},
    error::{CallError, PgError},
};
use crate::{Result, clock::Instant, net::error::StoreError, values::sql::Names};

/// The SQL files, in the order in which they are applied.
const FILES: [&str; 15] = [
    include_str!("sql/tables.sql"),
    include_str!("sql/life.sql"),
    include_str!("sql/steps.sql"),
    include_str!("sql/group.sql"),
    include_str!("sql/acquire.sql"),
    include_str!("sql/renew.sql"),
    include_str!("sql/release.sql"),
    include_str!("sql/sharing.sql"),
    include_str!("sql/break.sql"),
    include_str!("sql/guard.sql"),
    include_str!("sql/holders.sql"),
    include_str!("sql/queue.sql"),
    include_str!("sql/prune.sql"),
    include_str!("sql/jobs.sql"),
    include_str!("sql/done.sql"),
];
const GRANT: &str = include_str!("sql/grant.sql");
const REFUSE_NEWER: &str = include_str!("sql/newer.sql");

impl Builder {
    /// Creates the tables and functions, or brings them up to date, in one transaction. It is safe to repeat, also from
    /// many processes at once.
    ///
    /// The role needs CREATE on the database, or on the schema where that exists; it owns the store from then on.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Invalid`](crate::ErrorKind::Invalid) without the rights, on a standby, and where the store is of a
    /// newer version; else as [`Postgres::connect`](super::Postgres::connect). A failure leaves no partial change.
    ///
    /// # Cancel safety
    ///
    /// When dropped, it takes effect wholly or not at all.
    pub async fn init(self) -> Result<()> {
        let roles = self.quoted_roles();
        let config = self.into_config()?;
        if config.names.shown().starts_with("public.") {
            tell!(
                warn,
                "the lock tables are created in the schema `public`; remove the option \
                 `schema` to give them their own schema"
            );
        }
        init(&config, &roles?).await
    }

    /// The SQL that [`Builder::init`] would run, to review and apply by hand.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Invalid`](crate::ErrorKind::Invalid) for wrong settings.
    pub fn init_sql(self) -> Result<String> {
        let roles = self.quoted_roles();
        let config = self.into_config()?;
        Ok(transaction(&config.names, &roles?))
    }
}

async fn init(config: &Config, quoted_roles: &[String]) -> Result<()> {
    match make(config, quoted_roles).await {
        // A role without the right to create succeeds if the store is up to date.
        Err(error) if error.lacks_right() && quoted_roles.is_empty() => {
            match is_up_to_date(config).await {
                Ok(true) => Ok(()),
                _ => Err(error),
            }
        }
        made => made,
    }
    .map_err(|error| error.at_first(&endpoint(config)))
}

async fn make(config: &Config, quoted_roles: &[String]) -> Result<(), PgError> {
    let transaction = transaction(&config.names, quoted_roles);
    let mut connection = Connection::dial(config, OTHERS_LIMIT).await?;
    let start = Instant::now();
    let made = connection.run(start + config.dial_limit(), &transaction).await;
    connection::close(connection, start).await;
    made.map_err(PgError::of_init)
}

async fn is_up_to_date(config: &Config) -> Result<bool, PgError> {
    let (mut connection, _) = Connection::dial_store(config, OTHERS_LIMIT).await?;
    let start = Instant::now();
    let (names, texts) = functions(&config.names);
    let statement = config.names.fill_in(include_str!("sql/missing.sql"));
    let parameters = [(&names as _, Type::TEXT_ARRAY), (&texts as _, Type::TEXT_ARRAY)];
    let rows = connection.query(start + config.dial_limit(), &statement, &parameters).await;
    connection::close(connection, start).await;
    let rows = rows?;
    let row = rows.first().ok_or_else(|| CallError::Answer("nothing".to_owned()))?;
    Ok(row.try_get::<_, i64>("missing").map_err(PgError::Call)? == 0)
}

/// The transaction that creates or upgrades the schema. It waits for any other such transaction, and refuses a newer schema.
fn transaction(names: &Names, quoted_roles: &[String]) -> String {
    let before = names.fill_in(REFUSE_NEWER).replace("SUPPORTED", &VERSION.to_string());
    let grants = names.grants(GRANT, quoted_roles);
    format!("BEGIN;\n{before}{}{grants}COMMIT;\n", text(names))
}

/// The whole schema, as SQL that can be applied again at any time.
fn text(names: &Names) -> String {
    names.fill_in(&FILES.concat())
}

/// Each function by its name and its text.
fn functions(names: &Names) -> (Vec<String>, Vec<String>) {
    let text = text(names);
    let functions = text.split("CREATE OR REPLACE FUNCTION ").skip(1).filter_map(|function| {
        let (head, behind) = function.split_once("AS $$")?;
        let name = head.split_once('(')?.0.rsplit('"').nth(1)?;
        Some((name.to_owned(), behind.split_once("$$")?.0.to_owned()))
    });
    functions.unzip()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_function_is_found_with_its_text() {
        let names = Names::of("lock");
        let (found, texts) = functions(&names);
        assert_eq!(found.len(), text(&names).matches("CREATE OR REPLACE FUNCTION").count());
        assert!(found.iter().all(|name| name.starts_with("lock_")), "{found:?}");
        let micros = found.iter().position(|name| name == "lock_micros").unwrap();
        assert!(texts[micros].contains("date_part('epoch', at)"), "{}", texts[micros]);
    }
}
