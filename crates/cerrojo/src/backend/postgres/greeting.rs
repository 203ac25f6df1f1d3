//! Which store is behind a new connection.

use tokio_postgres::{Client, types::Type};

use super::{error::PgError, pooled, schema::VERSION, server_clock::ServerClock};
use crate::{StoreId, clock::Instant, kit::sql::Names};

/// The result of the handshake.
#[derive(Clone, Copy, Debug)]
pub(super) struct About {
    pub(super) store: StoreId,
    /// The table's OID, which each acquire names.
    pub(super) table: i64,
    pub(super) clock: ServerClock,
    /// Whether the store reports the ends of leases, and takes requests that name them. The first release does not.
    pub(super) tells_ends: bool,
    /// Whether the store reports which transactions hold a row. Earlier versions do not.
    pub(super) names_blockers: bool,
}

/// The server's WAL timeline (0 for a standby), and whether the connection is direct, without a pooler.
pub(super) async fn timeline(client: &Client) -> Result<(i64, bool), PgError> {
    let statement = include_str!("sql/timeline.sql");
    // A pooler connects only then.
    let rows = client.query_typed(statement, &[] as &[(_, Type)]).await.map_err(PgError::Dial)?;
    let row = rows.first().ok_or_else(|| PgError::Answer("no timeline".to_owned()))?;
    let process = row.try_get("process").map_err(PgError::Call)?;
    let is_direct = pooled::is_key_of(process, &client.cancel_token()).await;
    Ok((row.try_get("timeline").map_err(PgError::Call)?, is_direct))
}

/// Refuses a missing store, one of another version or cluster, a standby, and an encoding that would fold names.
pub(super) async fn greet(client: &Client, names: &Names) -> Result<About, PgError> {
    let statement = names.fill_in(include_str!("sql/greet.sql"));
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
    let store = store.replace('-', "").parse().map_err(|_| PgError::Answer("a store id".into()))?;
    let micros = row.try_get("clock_us").map_err(PgError::Call)?;
    let table = row.try_get("table_oid").map_err(PgError::Call)?;
    let tells_ends = row.try_get("tells_ends").map_err(PgError::Call)?;
    let names_blockers = row.try_get("names_blockers").map_err(PgError::Call)?;
    let clock = ServerClock { read_at: Instant::now(), micros };
    Ok(About { store, table, clock, tells_ends, names_blockers })
}
