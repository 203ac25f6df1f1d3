//! Taking a name from its holders.

use super::{
    answer::{self, Answer, Held},
    client::{BUSY, PgClient},
    error::{CallError, PgError},
    worker::queue::Value,
};
use crate::{
    HolderInfo, LockName,
    clock::{self, Instant},
    runtime::backoff::Backoff,
    spi::Break,
};

/// The token and the end of no lease.
const NOTHING_SEEN: (i64, i64) = (0, 0);

fn is_meant(seen: Option<(i64, i64)>, held: &Held) -> bool {
    seen == Some(NOTHING_SEEN) || seen.is_some_and(|(token, _)| token == held.token)
}

impl PgClient {
    /// Breaks the grants that the first read finds, and no later one. Returns the earliest. Retries while the row is busy.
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

    /// The same for the lease of `holder`, or for all leases, in a store with shares.
    pub(super) async fn break_leases(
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

    /// Reads again those that were renewed meanwhile, or have a guarded transaction. `meant` is in the order of tokens.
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
        let row = rows.first().ok_or_else(|| CallError::Answer("nothing".to_owned()))?;
        let mut broken: Vec<i64> = row.try_get("broken").map_err(PgError::Call)?;
        broken.sort_unstable();
        Ok(broken)
    }
}
