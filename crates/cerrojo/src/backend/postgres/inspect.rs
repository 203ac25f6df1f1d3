//! Listing, breaking and pruning locks.

use std::time::Duration;

use super::{
    answer::{self, Answer, Held},
    backend::Postgres,
    client::{BUSY, PgClient},
    error::PgError,
    worker::{queue::Value, sweep},
};
use crate::{
    Error, ErrorKind, HolderInfo, LockName, Result, WaiterInfo,
    clock::{self, Instant},
    kit::{error::At, note},
    runtime::backoff::Backoff,
    spi::{Break, Inspect},
};

/// How many rows one step of pruning looks at.
const PRUNE_STEP: i64 = 1_000;

/// The time limit for finding the blocking transactions.
const BLOCKERS_LIMIT: Duration = Duration::from_millis(250);

/// The token and the end of no lease.
const NOTHING_SEEN: (i64, i64) = (0, 0);

/// Asked first, because the call of a missing function makes the client replace its connections.
const LISTS_WAITERS: &str =
    r#"SELECT 1 WHERE pg_catalog.to_regproc('"cerrojo"."lock_waiters"') IS NOT NULL"#;

fn waiter_of(row: &tokio_postgres::Row) -> Result<WaiterInfo, tokio_postgres::Error> {
    Ok(WaiterInfo {
        id: row.try_get("owner")?,
        identity: note::from_array(row.try_get("identity")?),
        share: crate::Share::Exclusive,
    })
}

fn is_meant(seen: Option<(i64, i64)>, held: &Held) -> bool {
    seen == Some(NOTHING_SEEN) || seen.is_some_and(|(token, _)| token == held.token)
}

impl PgClient {
    async fn rows(
        &self,
        function: &str,
        parameters: Vec<Value>,
    ) -> Result<Vec<tokio_postgres::Row>, PgError> {
        let placeholders: Vec<_> =
            (1..=parameters.len()).map(|number| format!("${number}")).collect();
        let statement =
            format!("SELECT * FROM \"cerrojo\".\"lock_{function}\"({})", placeholders.join(", "));
        self.workers.query(self.names.fill_in(&statement), parameters).await
    }

    pub(super) async fn holders(
        &self,
        after: Option<&LockName>,
        limit: usize,
    ) -> Result<Vec<HolderInfo>, PgError> {
        let after = after.map_or("", LockName::as_str).to_owned();
        let limit = i64::try_from(limit).unwrap_or(i64::MAX);
        let rows = self.rows("holders", vec![Value::Text(after), Value::Number(limit)]).await?;
        let holders = rows.iter().map(|row| Held::of_row(row).map(|(name, held)| held.info(name)));
        holders.collect()
    }

    /// `None`: an older release has made the tables.
    async fn waiters(&self, name: &LockName) -> Result<Option<Vec<WaiterInfo>>, PgError> {
        if self.workers.query(self.names.fill_in(LISTS_WAITERS), Vec::new()).await?.is_empty() {
            return Ok(None);
        }
        let limit = Value::Number(i64::try_from(WaiterInfo::LISTED_MAX).unwrap_or(i64::MAX));
        let rows = self.rows("waiters", vec![Value::Text(name.as_str().to_owned()), limit]).await?;
        rows.iter().map(waiter_of).collect::<Result<_, _>>().map(Some).map_err(PgError::Call)
    }

    pub(super) async fn holder(&self, name: &LockName) -> Result<Option<HolderInfo>, PgError> {
        let rows = self.rows("holder", vec![Value::Text(name.as_str().to_owned())]).await?;
        rows.first().map(|row| Held::of_row(row).map(|(name, held)| held.info(name))).transpose()
    }

    /// The error for a busy row. It names the blocking transactions if the store reports them quickly.
    pub(super) async fn busy(&self, name: &LockName) -> PgError {
        let told = async {
            match self.workers.names_blockers() {
                true => self.rows("blockers", vec![Value::Text(name.as_str().to_owned())]).await,
                false => Ok(Vec::new()),
            }
        };
        let rows = clock::within(BLOCKERS_LIMIT, told).await.unwrap_or(Ok(Vec::new()));
        let rows = rows.unwrap_or_default();
        let blockers: Vec<&str> = rows.iter().filter_map(|row| row.try_get(0).ok()).collect();
        let by = match blockers.as_slice() {
            [] => String::new(),
            blockers => format!(": {}", blockers.join("; ")),
        };
        PgError::Busy { name: name.as_str().to_owned(), by }
    }

    /// Breaks the grant that the first read finds, and no later one. Returns its holder. Retries while the row is busy.
    pub(super) async fn break_until_free(
        &self,
        name: &LockName,
        when: Break,
    ) -> Result<Option<HolderInfo>, PgError> {
        let end = Instant::now() + self.call_limit;
        let mut backoff = Backoff::default();
        let mut seen = self.workers.reports_ends().then_some(NOTHING_SEEN);
        loop {
            match self.break_once(name, when, seen).await? {
                Some(Answer::Held(held)) => return Ok(Some(held.info(name.clone()))),
                Some(Answer::Renewed(held)) if is_meant(seen, &held) => {
                    seen = held.ends_us.map(|ends_us| (held.token, ends_us));
                }
                Some(Answer::Busy) if Instant::now() >= end => return Err(self.busy(name).await),
                Some(Answer::Busy) => clock::sleep(backoff.next(BUSY)).await,
                _ => return Ok(None),
            }
        }
    }

    /// None when nobody has it.
    async fn break_once(
        &self,
        name: &LockName,
        when: Break,
        seen: Option<(i64, i64)>,
    ) -> Result<Option<Answer>, PgError> {
        let mut parameters =
            vec![Value::Text(name.as_str().to_owned()), Value::Bool(when == Break::Now)];
        let function = if seen.is_some() { "take_away" } else { "break" };
        parameters
            .extend(seen.into_iter().flat_map(|(token, end)| [token, end]).map(Value::Number));
        let rows = self.rows(function, parameters).await?;
        let Some(row) = rows.first() else {
            return Ok(None);
        };
        let outcome: &str = row.try_get("outcome").map_err(PgError::Call)?;
        let held: Option<&str> = row.try_get("held").map_err(PgError::Call)?;
        answer::answer(outcome, None, held).map(Some)
    }

    /// All names, in steps.
    pub(super) async fn prune(&self) -> Result<u64, PgError> {
        let (mut removed, mut after) = (0, String::new());
        loop {
            let step = vec![Value::Text(after), Value::Number(PRUNE_STEP), Value::Number(0)];
            let swept = sweep::read(&self.rows("prune", step).await?)?;
            removed += swept.removed;
            match swept.last {
                Some(last) => after = last,
                None => return Ok(removed),
            }
        }
    }
}

impl Inspect for Postgres {
    async fn list(&self, after: Option<&LockName>, limit: usize) -> Result<Vec<HolderInfo>> {
        self.inner.holders(after, limit).await.at(&self.inner.endpoint)
    }

    async fn holder(&self, name: &LockName) -> Result<Option<HolderInfo>> {
        self.inner.holder(name).await.at(&self.inner.endpoint)
    }

    async fn waiters(&self, name: &LockName) -> Result<Vec<WaiterInfo>> {
        self.inner.waiters(name).await.at(&self.inner.endpoint)?.ok_or_else(|| {
let message = format!("postgres at {}: these tables are too old to list waiters; run `cerrojo store init`", self.inner.endpoint);
Error::new(ErrorKind::Invalid, message)
})
    }

    async fn break_lock(&self, name: &LockName, when: Break) -> Result<Option<HolderInfo>> {
        let broken = self.inner.break_until_free(name, when).await;
        broken.at(&self.inner.endpoint)
    }

    async fn prune(&self) -> Result<u64> {
        self.inner.prune().await.at(&self.inner.endpoint)
    }
}
