//! Grants that count only once a replica has them.

use cerrojo::{ErrorKind, LeaseState, clock};
use cerrojo_testbed::{RedisBuilder, RedisServer};
use cerrojo_tests::{LONG, Outcome, check_error, eventually, goes_on, millis, test, ttl, works};
use libtest_mimic::{Failed, Trial};

use super::site::{Locks, Site, connect};

pub(crate) fn tests() -> Vec<Trial> {
    vec![
        test("a_waiter_with_replicas_listens_again_after_a_cut", cut_waiter),
        // Proves: one-holder
        test("a_grant_waits_for_its_replica", acknowledged),
        // Proves: one-holder
        test("without_its_replica_nothing_is_granted_and_nothing_stalls", unacknowledged),
        // Proves: one-holder
        test("a_lock_that_is_handed_over_waits_for_its_replica_too", handed_over),
        test("a_connection_that_the_server_has_closed_is_not_asked_again", idle),
    ]
}

struct Pair {
    site: Site,
    replica: RedisServer,
}

impl Pair {
    fn start() -> Result<Self, Failed> {
        Self::of(&RedisServer::builder())
    }

    fn of(builder: &RedisBuilder) -> Result<Self, Failed> {
        let (site, replica) = (Site::of(builder)?, RedisServer::start()?);
        replica.replica_of(&site.server)?;
        Ok(Self { site, replica })
    }

    async fn locks(&self) -> cerrojo::Result<Locks> {
        connect(&self.site.url("replicas=1&call_limit_ms=1000")).await
    }
}

async fn acknowledged() -> Outcome {
    let pair = Pair::start()?;
    let locks = pair.locks().await?;
    for round in 0..20 {
        let name = format!("n{round}");
        let guard = locks.acquire(name.as_str()).await?;
        // No waiting: it is there already.
        assert_eq!(pair.replica.command(&["EXISTS", &format!("cerrojo:{{{name}}}")])?, "1");
        guard.release().await?;
    }
    let waits = pair.site.server.info("cmdstat_wait")?;
    let calls = waits.strip_prefix("calls=").and_then(|rest| rest.split_once(','));
    assert!(calls.ok_or("no calls")?.0.parse::<u32>()? >= 20, "{waits}");
    works(&locks, "a").await
}

/// Its requests go on other connections than the one on which it listens.
async fn cut_waiter() -> Outcome {
    let pair = Pair::start()?;
    let (holds, waits, server) = (pair.locks().await?, pair.locks().await?, &pair.site.server);
    let holder = holds.acquire("a").ttl(ttl(600_000)).wait(LONG).await?;
    let cut = async {
        eventually("it waits", || Ok(server.command(&["ZCARD", "cerrojo:{a}:line"])? == "1"))
            .await?;
        server.command(&["CLIENT", "KILL", "TYPE", "pubsub"])?;
        eventually("it listens", || Ok(server.info("pubsub_channels")? == "1")).await?;
        Outcome::Ok(holder.release().await?)
    };
    let waiter = async { Outcome::Ok(waits.acquire("a").wait(LONG).await?) };
    Ok(tokio::try_join!(waiter, cut)?.0.release().await?)
}

async fn unacknowledged() -> Outcome {
    let pair = Pair::start()?;
    let locks = pair.locks().await?;
    let held = locks.acquire("held").ttl(ttl(2_000)).await?;
    pair.replica.freeze()?;
    refuses(&pair, &locks).await?;
    let many = (0..30).map(|name| {
        let locks = locks.clone();
        tokio::spawn(async move { locks.try_acquire(format!("m{name}").as_str()).await.is_err() })
    });
    for refused in many.collect::<Vec<_>>() {
        assert!(refused.await?, "granted without a replica");
    }
    goes_on(&held).await?;
    assert_eq!(held.state(), LeaseState::Held, "others' waiting stalled a renewal");
    pair.replica.kill()?;
    refuses(&pair, &locks).await?;
    pair.replica.restart()?;
    pair.replica.await_sync(&pair.site.server)?;
    works(&locks, "a").await?;
    Ok(held.release().await?)
}

async fn refuses(pair: &Pair, locks: &Locks) -> Outcome {
    let error = locks.try_acquire("a").ttl(ttl(60_000)).await.unwrap_err();
    check_error(&error, &[ErrorKind::Unavailable], &["0 of 1 replicas have acknowledged"])?;
    let key = "cerrojo:{a}";
    eventually("nothing held", || pair.site.has_key(key).map(|is_there| !is_there)).await
}

async fn handed_over() -> Outcome {
    let pair = Pair::start()?;
    let locks = pair.locks().await?;
    let first = locks.acquire("a").ttl(ttl(60_000)).await?;
    let next = {
        let locks = pair.locks().await?;
        tokio::spawn(async move { locks.acquire("a").ttl(ttl(60_000)).wait(LONG).await })
    };
    eventually("a waiter", || pair.site.has_key("cerrojo:{a}:line")).await?;
    pair.replica.freeze()?;
    first.release().await?;
    clock::sleep(millis(1_500)).await;
    assert!(!next.is_finished(), "handed out without a replica");
    pair.replica.thaw()?;
    let guard = next.await??;
    assert_eq!(pair.replica.command(&["EXISTS", "cerrojo:{a}"])?, "1");
    Ok(guard.release().await?)
}

async fn idle() -> Outcome {
    let pair = Pair::of(&RedisServer::builder().option("timeout", "1"))?;
    let locks = pair.locks().await?;
    for name in ["a", "b", "c", "d"] {
        locks.acquire(name).await?.release().await?;
    }
    // A client that receives pushes is left alone.
    pair.site.proxy.await_counts(LONG, |counts| counts.connections_open <= 1)?;
    for name in ["a", "b", "c", "d"] {
        locks.try_acquire(name).await?.release().await?;
    }
    Ok(())
}
