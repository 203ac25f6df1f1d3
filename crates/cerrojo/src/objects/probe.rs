//! Finds out by trying whether a store obeys conditions. Some servers ignore them, and answer with success.

use std::time::Duration;

use futures_util::future::join_all;

use super::{
    requests::Objects,
    values::{Condition, Version},
};
use crate::{
    clock::Instant,
    net::{
        request::{Answer, Cause, Patience, RequestError},
        write_id::WriteId,
    },
};

/// The time limit of a whole probe. Google takes a second for each of its writes.
pub(crate) const LIMIT: Duration = Duration::from_secs(30);
/// A failed request spoils an attempt, so another one begins.
const ATTEMPTS_MAX: u32 = 5;
/// How many writes race on one version, in one race after the other.
const RACES: [usize; 3] = [3, 4, 8];
/// If a losing write is refused this long after the winner, the server has queued the writes, and so keeps them apart. A larger
/// race would only take longer: on SeaweedFS, each queued write costs 2 s or more.
const QUEUED_AFTER: Duration = Duration::from_secs(1);

/// An object that only one attempt uses.
struct Probe<'a> {
    objects: &'a Objects,
    key: String,
}

/// Refuses a store that writes although a condition is not met. The attempt's object is `PREFIX` with a random end, and is removed.
pub(crate) async fn check_writes(
    objects: &Objects,
    prefix: &str,
    mut patience: Patience,
) -> Answer<()> {
    let mut attempts = 1;
    loop {
        let probe = Probe::new(objects, prefix);
        let outcome = probe.try_writes(&mut patience).await;
        drop(objects.discard(&probe.key).await);
        match outcome {
            Err(error) if attempts < ATTEMPTS_MAX => patience.after(error).await?,
            Err(error) if error.cause == Cause::Conflict => {
                return Err(unsuitable("refuses writes whose condition is met"));
            }
            outcome => return outcome,
        }
        attempts += 1;
    }
}

/// Whether the store takes a write on a version although the object is missing, as MinIO does.
pub(crate) async fn recreates(objects: &Objects, prefix: &str) -> Answer<bool> {
    let probe = Probe::new(objects, prefix);
    match probe.write(Condition::Unchanged(made_up_version())).await {
        Ok(_) => {
            drop(objects.discard(&probe.key).await);
            Ok(true)
        }
        Err(error) if error.cause == Cause::Conflict => Ok(false),
        Err(error) => Err(error),
    }
}

/// Whether the store deletes only the version that is named, and no late write brings that back.
pub(crate) async fn deletes_safely(objects: &Objects, prefix: &str) -> Answer<bool> {
    if !objects.deletes_by_version() || recreates(objects, prefix).await? {
        return Ok(false);
    }
    let probe = Probe::new(objects, prefix);
    probe.write(Condition::Always).await?;
    let deleted = objects.delete(&probe.key, Some(made_up_version())).await;
    drop(objects.discard(&probe.key).await);
    match deleted {
        Err(error) if error.is_unclear() => Err(error),
        deleted => Ok(deleted.is_err_and(|error| error.cause == Cause::Conflict)),
    }
}

fn made_up_version() -> Version {
    Version { e_tag: Some(format!("\"{:032}\"", 0)), version: Some("1".to_owned()) }
}

impl<'a> Probe<'a> {
    fn new(objects: &'a Objects, prefix: &str) -> Self {
        Self { objects, key: format!("{prefix}{}", WriteId::random()) }
    }

    async fn try_writes(&self, patience: &mut Patience) -> Answer<()> {
        let first = self.write_paced(Condition::Absent, patience).await?;
        refused(
            self.write_paced(Condition::Absent, patience).await,
            "creates an object that exists",
        )?;
        let second = self.write_paced(Condition::Unchanged(first.clone()), patience).await?;
        let stale = self.write_paced(Condition::Unchanged(first), patience).await;
        refused(stale, "replaces an object that has changed")?;
        self.try_races(second, patience).await
    }

    /// Each answer is awaited: the slowest write may be a second winner.
    async fn try_races(&self, mut version: Version, patience: &mut Patience) -> Answer<()> {
        for racers in RACES {
            let write = || patience.bound(self.write(Condition::Unchanged(version.clone())));
            let answers =
                join_all((0..racers).map(|_| async { (write().await, Instant::now()) })).await;
            let (mut winners, mut losers) = (Vec::new(), Vec::new());
            for (answer, at) in answers {
                match answer {
                    Ok(new) => winners.push((new, at)),
                    Err(error) => losers.push((error, at)),
                }
            }
            let has_waited = |won| {
                losers.iter().any(|(error, at)| {
                    error.cause == Cause::Conflict && at.since(won) >= QUEUED_AFTER
                })
            };
            let first = |is_it: fn(&RequestError) -> bool| {
                losers.iter().map(|(error, _)| error.clone()).find(is_it)
            };
            match winners.as_slice() {
                [(_, won)] if has_waited(*won) => break,
                [(new, _)] => version = new.clone(),
                [] => {
                    // If the winner's answer is lost, nobody can win the next race.
                    first(RequestError::is_unclear).map_or(Ok(()), Err)?;
                    if let Some(limited) = first(|error| error.cause == Cause::RateLimited) {
                        patience.after(limited).await?;
                    }
                }
                _ => return Err(unsuitable("lets several writes to one version succeed")),
            }
        }
        Ok(())
    }

    async fn write(&self, condition: Condition) -> Answer<Version> {
        self.objects.put(&self.key, WriteId::random().to_string().into(), condition).await
    }

    /// Writes, and retries after a rate limit, which says nothing about the condition.
    async fn write_paced(&self, condition: Condition, patience: &mut Patience) -> Answer<Version> {
        loop {
            match patience.bound(self.write(condition.clone())).await {
                Err(error) if error.cause == Cause::RateLimited => patience.after(error).await?,
                answer => return answer,
            }
        }
    }
}

fn refused(answer: Answer<Version>, otherwise: &str) -> Answer<()> {
    match answer {
        Ok(_) => Err(unsuitable(otherwise)),
        Err(error) if error.cause == Cause::Conflict => Ok(()),
        Err(error) => Err(error),
    }
}

fn unsuitable(does: &str) -> RequestError {
    RequestError::invalid(format!(
        "this server does not obey conditional writes: it {does}. Use a newer version, or another store"
    ))
}
