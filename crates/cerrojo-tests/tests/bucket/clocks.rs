//! What the store's clock decides, and what it does not. Each test has a server of its own.

use std::time::Duration;

use cerrojo::{
    ErrorKind, LeaseState,
    spi::{Inspect, Lease},
};
use cerrojo_testbed::{BucketServer, Cloud, Fault, need};
use cerrojo_tests::{
    LONG, Outcome, bounded, eventually, goes_on, granted, kind, runtime, test, ttl,
};
use libtest_mimic::Trial;

use crate::site::{JOB, Site, builder, clouds, is_refused, patient, request, request_for};

const MINUTE: Duration = Duration::from_secs(60);
const DAY: Duration = Duration::from_secs(86_400);

pub(crate) fn tests() -> Vec<Trial> {
    let on = |cloud: Cloud| {
        let run = move || {
            let site = BucketServer::start(cloud)?.into();
            runtime().block_on(bounded(async {
                let site = Site::on(site).await?;
                a_newcomer_takes_over_what_ended_long_ago(&site).await?;
                a_prune_deletes_old_names_and_their_tokens_rise(&site).await
            }))
        };
        // Proves: progress, rising-tokens, clean-up
        let name = "the_stores_clock_ends_old_leases_and_old_names";
        Trial::test(format!("{cloud}::{name}"), run)
            .with_ignored_flag(need(cloud.program()).is_ignored())
    };
    let others = [
        test(
            "gs::a_jump_of_the_clock_gives_a_waiter_nothing",
            a_jump_of_the_clock_gives_a_waiter_nothing,
        ),
        test(
            "gs::a_prune_deletes_only_the_version_that_it_saw",
            a_prune_deletes_only_the_version_that_it_saw,
        ),
        test(
            "file::a_newcomer_and_a_prune_go_by_the_files_time",
            a_newcomer_and_a_prune_go_by_the_files_time,
        ),
    ];
    clouds().filter(|cloud| cloud.has_settable_clock()).map(on).chain(others).collect()
}

/// As cron runs a job: each try is a new process, and none waits. The TTL is 10 minutes.
async fn a_newcomer_takes_over_what_ended_long_ago(site: &Site) -> Outcome {
    let mut dead = granted(&site.direct().await?, &request()).await?;
    site.server.set_clock(MINUTE * 8)?;
    assert!(is_refused(&site.direct().await?).await?);
    site.server.set_clock(MINUTE * 11)?;
    let distrusting = patient(&site.relayed_url("")).clock_margin(None).connect().await?;
    let cautious = patient(&site.relayed_url("")).clock_margin(Some(MINUTE * 5)).connect().await?;
    assert!(is_refused(&distrusting).await? && is_refused(&cautious).await?);
    assert_eq!(site.direct().await?.list(None, 9).await?, []);
    let mut next = granted(&site.direct().await?, &request()).await?;
    assert!(next.grant().number > dead.grant().number);
    assert_eq!(kind(dead.renew().await), Some(ErrorKind::Lost));
    Ok(next.release().await?)
}

async fn a_prune_deletes_old_names_and_their_tokens_rise(site: &Site) -> Outcome {
    let before = granted(&site.direct().await?, &request()).await?.grant().number;
    let prune = async || Outcome::Ok(site.direct().await?.prune().await?);
    assert_eq!(prune().await?, 0);
    site.server.set_clock(DAY / 2)?;
    assert_eq!([prune().await?, prune().await?], [1, 0], "the dead holder, and not yet its name");
    site.server.set_clock(DAY * 2)?;
    assert_eq!([prune().await?, prune().await?], [1, 0], "the name");
    let after = granted(&site.relayed().await?, &request()).await?.grant().number;
    assert!(after > before && site.methods() == "GET GET PUT GET", "the object was not deleted");
    Ok(())
}

// Proves: one-holder
async fn a_jump_of_the_clock_gives_a_waiter_nothing() -> Outcome {
    let site = Site::on(BucketServer::start(Cloud::Google)?.into()).await?;
    let guard = site.locker().await?.acquire(JOB).ttl(ttl(6_000)).await?;
    let waiter = site.relayed().await?;
    let waiting =
        tokio::spawn(async move { granted(&waiter, &request().with_wait(LONG * 2)).await });
    // A second request shows that the first has its answer.
    for _ in 0..2 {
        eventually("it looks", || Ok(!site.methods().is_empty())).await?;
    }
    let (server, mut jumps) = (std::sync::Arc::clone(&site.server), 0);
    site.relay.follow(move |_| {
        jumps += 1;
        server.set_clock(MINUTE * jumps).unwrap();
        Fault::None
    });
    goes_on(&guard).await?;
    assert!(!waiting.is_finished() && guard.state() != LeaseState::Lost);
    guard.release().await?;
    waiting.await?.map(drop)
}

// Proves: unknown-outcome
async fn a_prune_deletes_only_the_version_that_it_saw() -> Outcome {
    let site = Site::on(BucketServer::start(Cloud::Google)?.into()).await?;
    let (operator, other) = (site.relayed().await?, site.direct().await?);
    granted(&other, &request()).await?.release().await?;
    site.server.set_clock(DAY * 2)?;
    site.relay.follow(
        |request| if request.method == "DELETE" { Fault::Unconditional } else { Fault::None },
    );
    assert_eq!(operator.prune().await?, 0, "it deletes on a server that ignores the condition");
    site.relay.plan("PUT", &[Fault::Unconditional]);
    assert_eq!(
        operator.prune().await?,
        0,
        "it deletes where a late write would bring the object back"
    );
    site.relay.plan("DELETE", &[Fault::None, Fault::None, Fault::Withheld]);
    assert_eq!(operator.prune().await?, 1);
    let mut next = granted(&other, &request()).await?;
    assert_eq!(site.relay.deliver_withheld()?, [412]);
    Ok(next.renew().await?)
}

async fn a_newcomer_and_a_prune_go_by_the_files_time() -> Outcome {
    let folder = tempfile::tempdir()?;
    let open = || builder(&format!("file://{}", folder.path().display())).connect();
    let file = folder.path().join("locks/d9nm4.json");
    let age = |by| {
        let file = std::fs::File::open(&file)?;
        file.set_modified(file.metadata()?.modified()? - by)
    };
    granted(&open().await?, &request_for(ttl(60_000))).await?;
    assert!(is_refused(&open().await?).await?);
    // The first version has its token from this time.
    age(DAY * 2)?;
    granted(&open().await?, &request()).await?.release().await?;
    assert_eq!(open().await?.prune().await?, 0);
    age(DAY * 2)?;
    assert!(open().await?.prune().await? == 1 && !file.exists());
    Ok(())
}
