//! Listing and pruning locks.

use std::time::Duration;

use super::{
    answer::{Held, with_share},
    backend::Postgres,
    client::PgClient,
    error::{CallError, PgError},
    worker::{queue::Value, sweep},
};
use crate::{
    Activity, HolderInfo, LockName, OwnerId, Result, WaiterInfo, clock,
    net::error::At,
    spi::{Break, Inspect, note},
};

/// How many rows one step of pruning looks at.
const PRUNE_STEP: i64 = 1_000;

/// The time limit for finding the blocking transactions.
const BLOCKERS_LIMIT: Duration = Duration::from_millis(250);

fn waiter_of(row: &tokio_postgres::Row) -> Result<WaiterInfo, PgError> {
    let (identity, share) = with_share(row.try_get("identity").map_err(PgError::Call)?, '\n')?;
    let id = row.try_get("owner").map_err(PgError::Call)?;
    // Only `lock_queue` has that column.
    let waited_ms = row.try_get::<_, i64>("waited_ms").ok();
    let waited_for = waited_ms.map(|ms| Duration::from_millis(u64::try_from(ms).unwrap_or(0)));
    Ok(WaiterInfo { id, identity: note::from_array(identity).0, share, waited_for })
}

fn text(text: &str) -> Value {
    Value::Text(text.to_owned())
}

fn number(limit: usize) -> Value {
    Value::Number(i64::try_from(limit).unwrap_or(i64::MAX))
}

impl PgClient {
    pub(super) async fn rows(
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

    async fn list(
        &self,
        after: Option<&LockName>,
        limit: usize,
    ) -> Result<Vec<HolderInfo>, PgError> {
        let after = after.map_or("", LockName::as_str).to_owned();
        let function = if self.workers.has_shares().await? { "listing" } else { "holders" };
        let rows = self.rows(function, vec![Value::Text(after), number(limit)]).await?;
        let holders = rows.iter().map(|row| Held::of_row(row).map(|(name, held)| held.info(name)));
        holders.collect()
    }

    /// Asked first, because the call of a missing function makes the client replace its connections.
    async fn has_function(&self, function: &str) -> Result<bool, PgError> {
        let statement = format!(
            r#"SELECT 1 WHERE pg_catalog.to_regproc('"cerrojo"."lock_{function}"') IS NOT NULL"#
        );
        Ok(!self.workers.query(self.names.fill_in(&statement), Vec::new()).await?.is_empty())
    }

    async fn waiters(&self, name: &LockName) -> Result<Vec<WaiterInfo>, PgError> {
        for function in ["queue", "waiters"] {
            if self.has_function(function).await? {
                let rows = self
                    .rows(function, vec![text(name.as_str()), number(WaiterInfo::LISTED_MAX)])
                    .await?;
                return rows.iter().map(waiter_of).collect();
            }
        }
        Err(PgError::TooOld("to list waiters"))
    }

    /// Calls a function that answers whether it has changed something. `what` is for [`PgError::TooOld`].
    async fn change(
        &self,
        (function, what): (&str, &'static str),
        parameters: Vec<Value>,
    ) -> Result<bool, PgError> {
        if !self.has_function(function).await? {
            return Err(PgError::TooOld(what));
        }
        let rows = self.rows(function, parameters).await?;
        rows.first()
            .ok_or_else(|| CallError::Answer("nothing".to_owned()))?
            .try_get(0)
            .map_err(PgError::Call)
    }

    async fn break_waiter(&self, name: &LockName, id: &str) -> Result<Option<WaiterInfo>, PgError> {
        let Some(found) = self.waiters(name).await?.into_iter().find(|found| found.id == id) else {
            return Ok(None);
        };
        let is_done = self
            .change(("dismiss", "to remove a waiter"), vec![text(name.as_str()), text(id)])
            .await?;
        Ok(is_done.then_some(found))
    }

    /// False: the owner does not hold the lock.
    pub(super) async fn set_activity(
        &self,
        name: &LockName,
        owner: OwnerId,
        activity: Option<&Activity>,
    ) -> Result<bool, PgError> {
        let (leases, id) = (self.leases(name, usize::MAX).await?, owner.short());
        let Some(own) = leases.iter().find(|held| held.owner == id) else { return Ok(false) };
        let identity = note::to_array_with(&own.info(name.clone()).identity, activity);
        let parameters = vec![text(name.as_str()), text(&owner.to_hex()), text(&identity)];
        self.change(("describe", "to keep a holder's activity"), parameters).await
    }

    /// The first holders of a name, in the order of their tokens.
    pub(super) async fn leases(&self, name: &LockName, limit: usize) -> Result<Vec<Held>, PgError> {
        let name = text(name.as_str());
        let rows = match self.workers.has_shares().await? {
            true => self.rows("leases", vec![name, number(limit)]).await?,
            false => self.rows("holder", vec![name]).await?,
        };
        rows.iter().map(|row| Held::of_row(row).map(|(_, held)| held)).collect()
    }

    /// The error for a busy row. It names the blocking transactions if the store reports them quickly.
    pub(super) async fn busy(&self, name: &LockName) -> PgError {
        let told = async {
            match self.workers.names_blockers() {
                true => self.rows("blockers", vec![text(name.as_str())]).await,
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
        self.inner.list(after, limit).await.at(&self.inner.endpoint)
    }

    async fn holder(&self, name: &LockName) -> Result<Option<HolderInfo>> {
        let leases = self.inner.leases(name, 1).await.at(&self.inner.endpoint)?;
        Ok(leases.first().map(|held| held.info(name.clone())))
    }

    async fn holders(&self, name: &LockName) -> Result<Vec<HolderInfo>> {
        let leases = self.inner.leases(name, usize::MAX).await.at(&self.inner.endpoint)?;
        Ok(leases.iter().map(|held| held.info(name.clone())).collect())
    }

    async fn waiters(&self, name: &LockName) -> Result<Vec<WaiterInfo>> {
        self.inner.waiters(name).await.at(&self.inner.endpoint)
    }

    async fn break_holder(
        &self,
        name: &LockName,
        holder: &str,
        when: Break,
    ) -> Result<Option<HolderInfo>> {
        self.inner.need_shares("to break one holder").await?;
        self.inner.break_leases(name, Some(holder), when).await.at(&self.inner.endpoint)
    }

    async fn break_lock(&self, name: &LockName, when: Break) -> Result<Option<HolderInfo>> {
        let broken = self.inner.break_until_free(name, when).await;
        broken.at(&self.inner.endpoint)
    }

    async fn break_waiter(&self, name: &LockName, waiter: &str) -> Result<Option<WaiterInfo>> {
        self.inner.break_waiter(name, waiter).await.at(&self.inner.endpoint)
    }

    async fn prune(&self) -> Result<u64> {
        self.inner.prune().await.at(&self.inner.endpoint)
    }
}
