//! The record of a job: its conditional write, its name, and its end.

use std::time::Duration;

use futures_util::future::try_join_all;

use super::{attempt, key, ran, skipped};
use crate::{
    Break, Forget, LockName, Once, RunState,
    conformance::{
        checks::{Verdict, check},
        harness::Harness,
        site::{Site, job},
    },
    spi::{Inspect, JobChange},
};

/// A write without its condition would bring back a key that the other client has just removed.
pub(crate) async fn jobs_lose_no_change_of_clients_that_race<H: Harness>(site: Site<H>) -> Verdict {
    let (lockers, keys) = ([site.locker().await?, site.locker().await?], ["a", "b", "c", "d"]);
    let [first, _] = &lockers;
    for name in keys.into_iter().chain(["kept"]) {
        ran(attempt(key(first, name)?, Ok(())).await, 1)?;
    }
    for pair in keys.chunks(2) {
        let racers = lockers.iter().zip(pair);
        try_join_all(
            racers.map(|(locker, key)| locker.forget_runs("job", Forget::Key((*key).to_owned()))),
        )
        .await?;
    }
    let runs = first.job("job").await?.runs;
    check!(runs.iter().map(|run| run.occasion.key()).eq([Some("kept")]), "{runs:?}");
    ran(attempt(key(first, "a")?, Ok(())).await, 1)
}

pub(crate) async fn jobs_are_listed_by_name_and_are_no_locks<H: Harness>(site: Site<H>) -> Verdict {
    let (locker, longest) = (site.locker().await?, "é".repeat(LockName::MAX_BYTES / 2));
    let mut names = vec!["..", "a", "a/'b\" %2F", "a:job", "b", &longest];
    for name in names.iter().rev() {
        ran(attempt(locker.once(*name, &Once::for_key("k")?), Ok(())).await, 1)?;
    }
    let forgotten = locker.forget_runs(names.remove(1), Forget::All).await?;
    check!(forgotten == 1, "{forgotten} runs were forgotten");
    let mut after = None;
    for expected in names.chunks(2) {
        let mut page = locker.jobs(after.as_ref(), 2).await?;
        check!(page.iter().map(|job| job.name.as_str()).eq(expected.iter().copied()), "{page:?}");
        after = page.pop().map(|last| last.name);
    }
    let locks = locker.list(None, 10).await?;
    check!(locks.is_empty(), "{locks:?}");
    Ok(())
}

// Proves: clean-up
pub(crate) async fn jobs_outlive_their_lock_until_their_time_is_over<H: Harness>(
    site: Site<H>,
) -> Verdict {
    let (locker, name) = (site.locker().await?, job()?);
    ran(attempt(key(&locker, "k")?, Ok(())).await, 1)?;
    let plain = locker.try_acquire(&name).await?;
    locker.break_lock(&name, Break::Now).await?;
    drop(plain);
    locker.prune().await?;
    let [early, late] = [399, 401].map(|days| JobChange::Prune(Duration::from_secs(days * 86_400)));
    locker.change_job(&name, &early).await?;
    skipped(attempt(key(&locker, "k")?, Ok(())).await, RunState::Succeeded)?;
    // A store that cannot delete on a condition may keep the record, and counts 0 then.
    let count = locker.change_job(&name, &late).await?.count;
    let left = site.backend().await?.job(&name).await?;
    check!(count + left.runs.len() == 1, "{count} records were pruned: {left:?}");
    ran(attempt(key(&locker, "next")?, Ok(())).await, 1)
}
