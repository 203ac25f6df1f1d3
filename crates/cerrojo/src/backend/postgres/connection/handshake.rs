//! Which store is behind a new connection.

use std::time::Duration;

use tokio_postgres::{Client, types::Type};

use super::{Connection, closing};
use crate::{
    StoreId,
    backend::postgres::{
        config::Config,
        error::{CallError, PgError},
        schema::VERSION,
    },
    clock::Instant,
    net::late_requests::ServerClock,
    values::sql::Names,
};

/// The result of the handshake.
#[derive(Clone, Copy, Debug)]
pub(crate) struct StoreInfo {
    pub(crate) store: StoreId,
    /// The table's OID, which each acquire names.
    pub(crate) table: i64,
    pub(crate) clock: ServerClock,
    /// Whether the store reports the ends of leases, and takes requests that name them. The first release does not.
    pub(crate) reports_ends: bool,
    /// Whether the store reports which transactions hold a row. Earlier versions do not.
    pub(crate) names_blockers: bool,
    /// Whether the store has readers and permits. Earlier versions do not.
    pub(crate) has_shares: bool,
}

/// Refuses a missing store, one of another version or cluster, a standby, and an encoding that would fold names.
async fn identify(client: &Client, names: &Names) -> Result<StoreInfo, PgError> {
    let statement = names.fill_in(include_str!("../sql/greet.sql"));
    // A pooler connects only then.
    let rows = client.query_typed(&statement, &[] as &[(_, Type)]).await.map_err(PgError::Dial)?;
    let row = rows.first().ok_or_else(|| PgError::NoStore(names.shown()))?;
    let version: i32 = row.try_get("version").map_err(PgError::Call)?;
    let store: &str = row.try_get("store_id").map_err(PgError::Call)?;
    let is_moved: bool = row.try_get("is_moved").map_err(PgError::Call)?;
    let is_standby: bool = row.try_get("is_standby").map_err(PgError::Call)?;
    let encoding: &str = row.try_get("encoding").map_err(PgError::Call)?;
    if version != VERSION {
        return Err(PgError::Version(version));
    }
    if is_moved {
        return Err(PgError::Moved);
    }
    if is_standby {
        return Err(PgError::Standby);
    }
    if encoding != "UTF8" {
        return Err(PgError::Encoding(encoding.to_owned()));
    }
    let store =
        store.replace('-', "").parse().map_err(|_| CallError::Answer("invalid store id".into()))?;
    let micros = row.try_get("clock_us").map_err(PgError::Call)?;
    let table = row.try_get("table_oid").map_err(PgError::Call)?;
    let reports_ends = row.try_get("tells_ends").map_err(PgError::Call)?;
    let names_blockers = row.try_get("names_blockers").map_err(PgError::Call)?;
    let has_shares = row.try_get("has_shares").map_err(PgError::Call)?;
    let clock = ServerClock { read_at: Instant::now(), micros };
    Ok(StoreInfo { store, table, clock, reports_ends, names_blockers, has_shares })
}

impl Connection {
    /// Connects, and identifies the lock store.
    pub(crate) async fn dial_store(
        config: &Config,
        others: Duration,
    ) -> Result<(Self, StoreInfo), PgError> {
        let mut connection = Self::dial(config, others).await?;
        let start = Instant::now();
        let identifying =
            connection.drive(start + config.dial_limit(), |client| identify(client, &config.names));
        match identifying.await {
            Ok(info) => Ok((connection, info)),
            Err(error) => {
                closing::close(connection, start).await;
                Err(error)
            }
        }
    }
}
