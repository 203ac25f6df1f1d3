//! Transactions that are at the fence at the same time: in pairs, and in a crowd.

use std::{
    sync::{
        Arc,
        atomic::{AtomicI64, AtomicU64, Ordering},
    },
    time::Duration,
};

use cerrojo::{clock, fence::postgres::TableError};
use cerrojo_testbed::Proxy;
use cerrojo_tests::{LONG, Outcome};
use tokio_postgres::{Client, IsolationLevel};

use super::site::{LEVELS, RESOURCE, Site, stores, token};

/// Whether the older holder's token is new to the fence or known: in both cases the newer one waits, and begins anew where its
/// snapshot is from before.
// Proves: fence
pub(crate) async fn a_newer_holder_waits_for_an_older_one_at_work_and_sees_its_write(
    site: Site,
) -> Outcome {
    let site = Arc::new(site);
    let mut old = site.client().await?;
    let mut number = 10;
    for level in LEVELS {
        for is_known in [false, true] {
            number += 10;
            if is_known {
                site.pass(&mut old, number).await?;
            }
            let at_work = old.transaction().await?;
            site.admit(&at_work, number).await?;
            let there = Arc::clone(&site);
            let newer = tokio::spawn(async move {
                let mut new = there.client().await?;
                let mut is_first = true;
                loop {
                    let transaction =
                        new.build_transaction().isolation_level(level).start().await?;
                    match there.admit(&transaction, number + 1).await {
                        Ok(()) => return Outcome::Ok((there.read(&transaction).await?, is_first)),
                        Err(TableError::Busy { .. }) if is_first => is_first = false,
                        Err(error) => return Err(error.into()),
                    }
                }
            });
            site.until_somebody_waits().await?;
            site.write(&at_work, i64::try_from(number)?).await?;
            at_work.commit().await?;
            let (read, at_once) = clock::within(LONG, newer).await???;
            assert_eq!(read, i64::try_from(number)?, "{level:?}, known: {is_known}");
            let is_fresh = matches!(level, IsolationLevel::ReadCommitted);
            assert_eq!(at_once, is_fresh, "{level:?}, known: {is_known}");
        }
    }
    Ok(())
}

/// The newer one's snapshot is from before the older one's commit, its look at the fence from after it, and nobody waits.
// Proves: fence
pub(crate) async fn a_newer_snapshot_never_misses_what_an_older_holder_wrote(
    site: Site,
) -> Outcome {
    let (mut old, mut new) = (site.client().await?, site.client().await?);
    site.pass(&mut old, 33).await?;
    for level in LEVELS.into_iter().skip(1) {
        let snapshot = new.build_transaction().isolation_level(level).start().await?;
        assert_eq!(site.read(&snapshot).await?, 0);
        let at_work = old.transaction().await?;
        site.admit(&at_work, 33).await?;
        site.write(&at_work, 0).await?;
        at_work.commit().await?;
        let refused = site.admit(&snapshot, 34).await;
        assert!(matches!(refused, Err(TableError::Busy { .. })), "{level:?}: {refused:?}");
    }
    Ok(())
}

/// The holder has no answer to its COMMIT, which is still on its way, and looks whether it was done.
// Proves: guarded-write
pub(crate) async fn a_late_commit_is_waited_for_by_the_next_transaction_of_the_same_token(
    site: Site,
) -> Outcome {
    let proxy = Proxy::start(site.server.port())?;
    let mut slow = site.client_by(proxy.port()).await?;
    let transaction = slow.transaction().await?;
    site.admit(&transaction, 33).await?;
    site.write(&transaction, 1).await?;
    proxy.strand()?;
    let committing = clock::within(Duration::from_millis(300), transaction.commit()).await;
    assert!(committing.is_err(), "an answer came through");
    let mut next = site.client().await?;
    let transaction = next.transaction().await?;
    let (admitted, let_through) = tokio::join!(site.admit(&transaction, 33), async {
        site.until_somebody_waits().await?;
        Outcome::Ok(proxy.heal()?)
    });
    let_through?;
    admitted?;
    assert_eq!(site.read(&transaction).await?, 1);
    Ok(())
}

pub(crate) async fn a_crossing_of_two_resources_is_told_and_undone(site: Site) -> Outcome {
    let (mut one, mut two) = (site.client().await?, site.client().await?);
    let (one, two) = (one.transaction().await?, two.transaction().await?);
    let [store, _] = stores();
    site.fence.admit(&one, store, RESOURCE, token(1)).await?;
    site.fence.admit(&two, store, "other", token(1)).await?;
    let (first, second) = tokio::join!(site.fence.admit(&one, store, "other", token(1)), async {
        site.until_somebody_waits().await.unwrap();
        let second = site.fence.admit(&two, store, RESOURCE, token(1)).await;
        if second.is_err() {
            two.rollback().await.unwrap();
        }
        second
    });
    let told = [first, second].into_iter().filter(Result::is_err).collect::<Vec<_>>();
    assert!(matches!(told[..], [Err(TableError::Busy { .. })]), "{told:?}");
    Ok(())
}

const HOLDERS: usize = 6;
const ROUNDS: usize = 60;

/// How a holder's update ended.
enum Update {
    Wrote,
    Overtaken,
}

/// Reads in one transaction and writes what it made of that in another, under the same token.
// Proves: fence
pub(crate) async fn a_crowd_loses_no_update_in_a_table(site: Site) -> Outcome {
    let site = Arc::new(site);
    let (tokens, written) = (Arc::new(AtomicU64::new(1)), Arc::new(AtomicI64::new(0)));
    let mut crowd = tokio::task::JoinSet::new();
    for holder in 0..HOLDERS {
        let (site, tokens) = (Arc::clone(&site), Arc::clone(&tokens));
        let written = Arc::clone(&written);
        crowd.spawn(async move {
            let mut client = site.client().await?;
            for _ in 0..ROUNDS {
                let number = tokens.fetch_add(1, Ordering::Relaxed);
                if let Update::Wrote =
                    update(&site, &mut client, LEVELS[holder % 3], number).await?
                {
                    written.fetch_add(1, Ordering::Relaxed);
                }
            }
            Outcome::Ok(())
        });
    }
    while let Some(holder) = crowd.join_next().await {
        holder??;
    }
    let mut client = site.client().await?;
    let balance = site.read(&client.transaction().await?).await?;
    assert_eq!(balance, written.load(Ordering::Relaxed), "an update was lost");
    assert!(balance > 0, "nobody ever wrote");
    Ok(())
}

async fn update(
    site: &Site,
    client: &mut Client,
    level: IsolationLevel,
    number: u64,
) -> Outcome<Update> {
    let mut read = None;
    loop {
        let transaction = client.build_transaction().isolation_level(level).start().await?;
        match site.admit(&transaction, number).await {
            Ok(()) => {}
            Err(TableError::Stale(_)) => return Ok(Update::Overtaken),
            Err(TableError::Busy { .. }) => continue,
            Err(error) => return Err(error.into()),
        }
        let Some(balance) = read else {
            let balance = site.read(&transaction).await?;
            if transaction.commit().await.is_ok() {
                read = Some(balance);
            }
            continue;
        };
        let is_written = site.write(&transaction, balance + 1).await.is_ok();
        if is_written && transaction.commit().await.is_ok() {
            return Ok(Update::Wrote);
        }
    }
}
