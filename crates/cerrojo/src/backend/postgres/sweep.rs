//! Prunes unused rows in small steps while the store is in use.

use std::time::Duration;

use tokio_postgres::types::Type;

use super::{
    config::Config,
    connection::{Connection, Parameter},
    error::{CallError, PgError},
};
use crate::{clock::Instant, runtime::rng};

const PRUNE: &str = "SELECT * FROM \"cerrojo\".\"lock_prune\"($1, $2, $3)";
/// How many rows one step looks at.
const STEP: i64 = 500;
/// How long a row must have been free. A row that is reused soon stays.
const IDLE_MS: i64 = 60_000;
/// The pause after a step that removed nothing, and after one that removed rows.
const PAUSE: (Duration, Duration) = (Duration::from_secs(60), Duration::from_secs(1));

/// The result of one step.
#[derive(Debug)]
pub(crate) struct Swept {
    pub(crate) removed: u64,
    /// The name after which to continue. `None`: the end of the table.
    pub(crate) last: Option<String>,
}

/// The progress of pruning.
#[derive(Debug)]
pub(crate) struct Sweep {
    after: String,
    due: Instant,
}

impl Default for Sweep {
    fn default() -> Self {
        Self { after: String::new(), due: Instant::now() + rng::jitter(PAUSE.0) }
    }
}

impl Sweep {
    /// Runs a step if one is due. Returns whether the connection is still usable.
    pub(crate) async fn advance(&mut self, connection: &mut Connection, config: &Config) -> bool {
        if Instant::now() < self.due {
            return true;
        }
        let end = Instant::now() + config.call_limit;
        let statement = config.names.fill_in(PRUNE);
        let parameters: [Parameter<'_>; 3] =
            [(&self.after, Type::TEXT), (&STEP, Type::INT8), (&IDLE_MS, Type::INT8)];
        match connection.query(end, &statement, &parameters).await.and_then(|rows| read(&rows)) {
            Ok(swept) => {
                let pause = if swept.removed > 0 { PAUSE.1 } else { PAUSE.0 };
                self.due = Instant::now() + rng::jitter(pause);
                self.after = swept.last.unwrap_or_default();
                true
            }
            Err(error) => {
                tell!(debug, %error, "a step of pruning failed");
                self.due = Instant::now() + PAUSE.0;
                error.keeps_connection()
            }
        }
    }
}

pub(crate) fn read(rows: &[tokio_postgres::Row]) -> Result<Swept, PgError> {
    let row = rows.first().ok_or_else(|| CallError::Answer("nothing".to_owned()))?;
    let removed: i64 = row.try_get("removed").map_err(PgError::Call)?;
    let last = row.try_get("last").map_err(PgError::Call)?;
    Ok(Swept { removed: u64::try_from(removed).unwrap_or(0), last })
}
