//! Makes the tables and functions, or finds that nothing is to be done.

use tokio_postgres::types::Type;

use super::{
    config::{Config, endpoint},
    connection::{Connection, OTHERS_LIMIT, closing},
    error::{CallError, PgError},
    schema,
};
use crate::{Result, clock::Instant, net::error::StoreError};

pub(super) async fn init(config: &Config, quoted_roles: &[String]) -> Result<()> {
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
    let transaction = schema::transaction(&config.names, quoted_roles);
    let mut connection = Connection::dial(config, OTHERS_LIMIT).await?;
    let start = Instant::now();
    let made = connection.run(start + config.dial_limit(), &transaction).await;
    closing::close(connection, start).await;
    made.map_err(PgError::of_init)
}

async fn is_up_to_date(config: &Config) -> Result<bool, PgError> {
    let (mut connection, _) = Connection::dial_store(config, OTHERS_LIMIT).await?;
    let start = Instant::now();
    let (names, texts) = schema::functions(&config.names);
    let statement = config.names.fill_in(include_str!("sql/missing.sql"));
    let parameters = [(&names as _, Type::TEXT_ARRAY), (&texts as _, Type::TEXT_ARRAY)];
    let rows = connection.query(start + config.dial_limit(), &statement, &parameters).await;
    closing::close(connection, start).await;
    let rows = rows?;
    let row = rows.first().ok_or_else(|| CallError::Answer("nothing".to_owned()))?;
    Ok(row.try_get::<_, i64>("missing").map_err(PgError::Call)? == 0)
}
