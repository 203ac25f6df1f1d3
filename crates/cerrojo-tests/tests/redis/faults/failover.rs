//! Replication: a replica is promoted under a held lock, Sentinels hang or disagree, and grants wait for replicas.

use cerrojo::{ErrorKind, LeaseState, clock};
use cerrojo_testbed::{Direction, Proxy, RedisBuilder, RedisServer, Sentinels};
use cerrojo_tests::{
    LONG, Outcome, check_error, eventually, goes_on, is_lost, kind, millis, test, ttl, works,
};
use libtest_mimic::{Failed, Trial};

use super::site::{Locks, Site, connect};

pub(crate) fn tests() -> Vec<Trial> {
    vec![
        // Proves: one-holder
        test("a_grant_that_the_promoted_replica_has_is_still_held", replicated),
        // Proves: loss-on-time
        test("a_grant_that_the_promoted_replica_lacks_is_lost_at_the_next_renewal", unreplicated),
        test("sentinels_fail_over_under_a_held_lock_and_waiters_enter", by_sentinels),
        // Proves: short-outage
        test("a_sentinel_that_hangs_delays_nobody_and_costs_no_lock", hung),
        // Proves: one-holder
        test("of_two_masters_all_take_the_one_that_most_sentinels_name", parted),
        test("a_master_that_is_away_is_named", away),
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

async fn replicated() -> Outcome {
    let (site, replica) = (Site::start()?, RedisServer::start()?);
    replica.replica_of(&site.server)?;
    let (locks, others) = (site.locks().await?, site.locks().await?);
    let guard = locks.acquire("a").ttl(ttl(10_000)).await?;
    replica.await_sync(&site.server)?;
    site.server.kill()?;
    replica.promote()?;
    site.proxy.lead_to(replica.port())?;
    assert_eq!(kind(others.acquire("a").wait(millis(2_000)).await), Some(ErrorKind::Contended));
    goes_on(&guard).await?;
    guard.release().await?;
    works(&others, "a").await
}

/// A lost grant allows two holders. The first sees the loss at its next renewal, and the second goes on.
async fn unreplicated() -> Outcome {
    let (site, replica) = (Site::start()?, RedisServer::start()?);
    let proxy = Proxy::start(site.server.port())?;
    replica.command(&["REPLICAOF", "127.0.0.1", &proxy.port().to_string()])?;
    replica.await_sync(&site.server)?;
    let (locks, others) = (site.locks().await?, site.locks().await?);
    proxy.hold(Direction::ToClient)?;
    let guard = locks.acquire("a").ttl(ttl(9_000)).await?;
    let until = guard.valid_until().ok_or("lost at once")?;
    site.server.kill()?;
    replica.promote()?;
    site.proxy.lead_to(replica.port())?;
    let second = others.acquire("a").ttl(ttl(9_000)).wait(LONG).await?;
    assert_eq!(guard.state(), LeaseState::Held, "two hold it: the docs say so");
    clock::until(until, guard.lost()).await?;
    is_lost(&guard).await?;
    goes_on(&second).await?;
    assert_eq!(kind(guard.release().await), Some(ErrorKind::Lost));
    Ok(second.release().await?)
}

async fn by_sentinels() -> Outcome {
    let all = Sentinels::start()?;
    let addresses: Vec<_> = all.sentinels().iter().map(RedisServer::address).collect();
    let url =
        format!("redis+sentinel://{}/{}?call_limit_ms=1000", addresses.join(","), Sentinels::NAME);
    let (locks, others) = (connect(&url).await?, connect(&url).await?);
    let [master, replica] = all.servers();
    let guard = locks.acquire("a").ttl(ttl(20_000)).await?;
    let waiting =
        tokio::spawn(async move { others.acquire("a").ttl(ttl(20_000)).wait(LONG).await });
    eventually("a waiter", || Ok(master.command(&["EXISTS", "cerrojo:{a}:line"])? == "1")).await?;
    replica.await_sync(master)?;
    // Stopped, not killed: nothing ends the connections to it.
    master.freeze()?;
    all.await_failover(&master.address())?;
    goes_on(&guard).await?;
    assert!(!waiting.is_finished(), "two hold it");
    guard.release().await?;
    let next = waiting.await??;
    goes_on(&next).await?;
    Ok(next.release().await?)
}

fn sentinel_url(all: &Sentinels, master: &str, call_limit_ms: u32) -> String {
    let addresses: Vec<_> = all.sentinels().iter().map(RedisServer::address).collect();
    format!("redis+sentinel://{}/{master}?call_limit_ms={call_limit_ms}", addresses.join(","))
}

/// The first Sentinel hangs, and then the master. The other Sentinels promote a replica.
async fn hung() -> Outcome {
    let all = Sentinels::start()?;
    let ([master, replica], [first, second, _]) = (all.servers(), all.sentinels());
    first.freeze()?;
    let url = sentinel_url(&all, Sentinels::NAME, 1_000);
    let locks = connect(&url).await?;
    let guard = locks.acquire("a").ttl(ttl(30_000)).await?;
    replica.await_sync(master)?;
    master.freeze()?;
    let question = ["SENTINEL", "GET-MASTER-ADDR-BY-NAME", Sentinels::NAME];
    let port = replica.port().to_string();
    eventually("another master", || Ok(second.command(&question)?.to_string().ends_with(&port)))
        .await?;
    goes_on(&guard).await?;
    assert_ne!(guard.state(), LeaseState::Lost);
    guard.release().await?;
    works(&connect(&url).await?, "a").await
}

async fn parted() -> Outcome {
    let (all, former) = (Sentinels::start()?, RedisServer::start()?);
    let ([master, _], [first, ..]) = (all.servers(), all.sentinels());
    let port = former.port().to_string();
    first.command(&["SENTINEL", "REMOVE", Sentinels::NAME])?;
    first.command(&["SENTINEL", "MONITOR", Sentinels::NAME, "127.0.0.1", &port, "2"])?;
    // A Sentinel's vote counts for an eighth of the limit, and a busy machine must not make it late.
    let url = sentinel_url(&all, Sentinels::NAME, 60_000);
    let held = connect(&url).await?.acquire("a").await?;
    assert_eq!(master.command(&["EXISTS", "cerrojo:{a}"])?, "1");
    for _ in 0..20 {
        let refused = connect(&url).await?.try_acquire("a").await;
        assert_eq!(kind(refused), Some(ErrorKind::Contended));
    }
    Ok(held.release().await?)
}

async fn away() -> Outcome {
    let all = Sentinels::start()?;
    let error = connect(&sentinel_url(&all, "other", 1_000)).await.err().ok_or("connected")?;
    check_error(&error, &[ErrorKind::Unavailable], &["no Sentinel knows a master of that name"])?;
    let [master, replica] = all.servers();
    replica.kill()?;
    master.kill()?;
    let error =
        connect(&sentinel_url(&all, Sentinels::NAME, 1_000)).await.err().ok_or("connected")?;
    let words = ["the master that Sentinel names", &master.address(), "cannot connect"];
    check_error(&error, &[ErrorKind::Unavailable], &words)?;
    master.restart()?;
    works(&connect(&sentinel_url(&all, Sentinels::NAME, 1_000)).await?, "a").await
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

/// With `replicas`, a waiter sends its requests on other connections than the one on which it listens.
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
