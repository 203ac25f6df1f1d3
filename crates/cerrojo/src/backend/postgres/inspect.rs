//! The calls that are not batched: listing, describing, breaking and pruning locks, and the records of jobs.

use std::{sync::atomic::Ordering, time::Duration};

use super::{
    backend::Postgres,
    batch::{Answer, Held, read_answer, with_share},
    client::{BUSY, PgClient},
    error::{CallError, PgError},
    requests::Value,
    sweep,
};
use crate::{
    Activity, HolderInfo, JobInfo, LockName, OwnerId, Result, UtcTime, WaiterInfo,
    clock::{self, Instant},
    net::error::At,
    runtime::backoff::Backoff,
    spi::{Break, Inspect, JobChange, JobChanged, JobRecord, note},
};

/// How many rows one step of pruning looks at.
const PRUNE_STEP: i64 = 1_000;

/// The time limit for finding the blocking transactions.
const BLOCKERS_LIMIT: Duration = Duration::from_millis(250);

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

    async fn job(&self, name: &LockName) -> Result<JobInfo> {
        self.inner.job(name).await.at(&self.inner.endpoint)?.parse(name)
    }

    async fn job_names(&self, after: Option<&LockName>, limit: usize) -> Result<Vec<LockName>> {
        self.inner.job_names(after, limit).await.at(&self.inner.endpoint)
    }

    async fn change_job(&self, name: &LockName, change: &JobChange) -> Result<Option<JobChanged>> {
        let seen = self.inner.job(name).await.at(&self.inner.endpoint)?;
        let (write, changed) = change.apply(name, &seen)?;
        let Some(write) = write else { return Ok(Some(changed)) };
        let is_written = self.inner.swap_job(name, &seen.text, &write.text).await;
        Ok(is_written.at(&self.inner.endpoint)?.then_some(changed))
    }
}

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

fn only(mut rows: Vec<tokio_postgres::Row>) -> Result<tokio_postgres::Row, PgError> {
    Ok(rows.pop().ok_or_else(|| CallError::Answer("nothing".to_owned()))?)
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

    /// Whether the store has this function. Calling a missing function would make the client replace its connections.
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
        only(self.rows(function, parameters).await?)?.try_get(0).map_err(PgError::Call)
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

    /// Prunes all names, in steps.
    async fn prune(&self) -> Result<u64, PgError> {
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

impl PgClient {
    /// Calls a function of `sql/jobs.sql`.
    async fn job_rows(
        &self,
        function: &str,
        parameters: Vec<Value>,
    ) -> Result<Vec<tokio_postgres::Row>, PgError> {
        if !self.has_jobs.load(Ordering::Relaxed) && !self.has_function(function).await? {
            return Err(PgError::TooOld("to record the runs of jobs"));
        }
        self.has_jobs.store(true, Ordering::Relaxed);
        self.rows(function, parameters).await
    }

    async fn job(&self, name: &LockName) -> Result<JobRecord, PgError> {
        let row = only(self.job_rows("job_read", vec![text(name.as_str())]).await?)?;
        let now_ms: i64 = row.try_get("now_ms").map_err(PgError::Call)?;
        let store_time = u64::try_from(now_ms).ok().map(UtcTime::from_millis);
        Ok(JobRecord { text: row.try_get("runs").map_err(PgError::Call)?, store_time })
    }

    async fn job_names(
        &self,
        after: Option<&LockName>,
        limit: usize,
    ) -> Result<Vec<LockName>, PgError> {
        let after = text(after.map_or("", LockName::as_str));
        let rows = self.job_rows("job_names", vec![after, number(limit)]).await?;
        Ok(rows.iter().filter_map(|row| row.try_get::<_, &str>(0).ok()?.parse().ok()).collect())
    }

    /// False: the record is not as it was `seen`.
    async fn swap_job(&self, name: &LockName, seen: &str, new: &str) -> Result<bool, PgError> {
        let rows = self.job_rows("job_swap", [name.as_str(), seen, new].map(text).into()).await?;
        only(rows)?.try_get(0).map_err(PgError::Call)
    }
}

/// The token and the end of no lease.
const NOTHING_SEEN: (i64, i64) = (0, 0);

fn is_meant(seen: Option<(i64, i64)>, held: &Held) -> bool {
    seen == Some(NOTHING_SEEN) || seen.is_some_and(|(token, _)| token == held.token)
}

impl PgClient {
    /// Breaks the grants that the first read finds, and no later one. Returns the earliest.
    ///
    /// A busy row is retried after 5 to 100 ms, for the call limit. A lease that was renewed since it was read is retried at
    /// once, and the locker ends those retries after 5 s.
    async fn break_until_free(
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
                    if !held.share.is_exclusive() {
                        return self.break_leases(name, None, when).await;
                    }
                    seen = held.ends_us.map(|ends_us| (held.token, ends_us));
                }
                Some(Answer::Busy) if Instant::now() >= end => return Err(self.busy(name).await),
                Some(Answer::Busy) => clock::sleep(backoff.next(BUSY)).await,
                _ => return Ok(None),
            }
        }
    }

    /// Sends one break. `None`: nobody holds the lock.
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
        read_answer(outcome, None, held).map(Some)
    }

    /// Breaks the lease of `holder`, or all leases, in a store with shares. Returns the earliest lease that it has broken.
    async fn break_leases(
        &self,
        name: &LockName,
        holder: Option<&str>,
        when: Break,
    ) -> Result<Option<HolderInfo>, PgError> {
        let mut meant = self.leases(name, usize::MAX).await?;
        if let Some(holder) = holder {
            meant = Vec::from_iter(meant.into_iter().find(|held| held.owner == holder));
        }
        let mut earliest = None;
        match (self.revoke_all(name, meant, when, &mut earliest).await, earliest) {
            (Ok(()), held) => {
                Ok(held.map(|held| HolderInfo { broken: true, ..held.info(name.clone()) }))
            }
            (Err(error), None) => Err(error),
            (Err(error), Some(_)) => Err(PgError::BrokenInPart(Box::new(error))),
        }
    }

    /// Breaks the leases `meant`, which are in the order of tokens. A lease that was renewed meanwhile, or has a guarded
    /// transaction, is read again and retried after 5 to 100 ms, for the call limit.
    async fn revoke_all(
        &self,
        name: &LockName,
        mut meant: Vec<Held>,
        when: Break,
        earliest: &mut Option<Held>,
    ) -> Result<(), PgError> {
        let end = Instant::now() + self.call_limit;
        let mut backoff = Backoff::default();
        while !meant.is_empty() {
            let broken = self.revoke(name, &meant, when).await?;
            let done = meant.extract_if(.., |held| broken.binary_search(&held.token).is_ok());
            *earliest = done.chain(earliest.take()).min_by_key(|held| held.token);
            if meant.is_empty() {
                break;
            }
            if Instant::now() >= end {
                return Err(self.busy(name).await);
            }
            clock::sleep(backoff.next(BUSY)).await;
            let mut leases = self.leases(name, usize::MAX).await?;
            leases.retain(|now| meant.binary_search_by_key(&now.token, |held| held.token).is_ok());
            meant = leases;
        }
        Ok(())
    }

    /// Returns the tokens of the leases that it has broken, in order.
    async fn revoke(
        &self,
        name: &LockName,
        meant: &[Held],
        when: Break,
    ) -> Result<Vec<i64>, PgError> {
        let parameters = vec![
            Value::Text(name.as_str().to_owned()),
            Value::Bool(when == Break::Now),
            Value::Numbers(meant.iter().map(|held| held.token).collect()),
            Value::Numbers(meant.iter().map(|held| held.ends_us.unwrap_or(0)).collect()),
        ];
        let rows = match self.rows("revoke", parameters).await {
            Err(error) if error.is_lock_timeout() => return Ok(Vec::new()),
            rows => rows?,
        };
        let mut broken: Vec<i64> = only(rows)?.try_get("broken").map_err(PgError::Call)?;
        broken.sort_unstable();
        Ok(broken)
    }
}
