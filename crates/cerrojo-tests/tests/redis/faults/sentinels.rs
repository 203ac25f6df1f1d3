//! Sentinels that hang, and a master that is away.

use cerrojo::{ErrorKind, LeaseState};
use cerrojo_testbed::{RedisServer, Sentinels};
use cerrojo_tests::{Outcome, check_error, eventually, goes_on, kind, test, ttl, works};
use libtest_mimic::Trial;

use super::site::connect;

pub(crate) fn tests() -> Vec<Trial> {
    vec![
        // Proves: short-outage
        test("a_sentinel_that_hangs_delays_nobody_and_costs_no_lock", hung),
        // Proves: one-holder
        test("of_two_masters_all_take_the_one_that_most_sentinels_name", parted),
        test("a_master_that_is_away_is_named", away),
    ]
}

fn url(all: &Sentinels, master: &str, call_limit_ms: u32) -> String {
    let addresses: Vec<_> = all.sentinels().iter().map(RedisServer::address).collect();
    format!("redis+sentinel://{}/{master}?call_limit_ms={call_limit_ms}", addresses.join(","))
}

/// The first of them, and then the master: the others make another one.
async fn hung() -> Outcome {
    let all = Sentinels::start()?;
    let ([master, replica], [first, second, _]) = (all.servers(), all.sentinels());
    first.freeze()?;
    let url = url(&all, Sentinels::NAME, 1_000);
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
    let url = url(&all, Sentinels::NAME, 60_000);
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
    let error = connect(&url(&all, "other", 1_000)).await.err().ok_or("connected")?;
    check_error(&error, &[ErrorKind::Unavailable], &["no Sentinel knows a master of that name"])?;
    let [master, replica] = all.servers();
    replica.kill()?;
    master.kill()?;
    let error = connect(&url(&all, Sentinels::NAME, 1_000)).await.err().ok_or("connected")?;
    let words = ["the master that Sentinel names", &master.address(), "cannot connect"];
    check_error(&error, &[ErrorKind::Unavailable], &words)?;
    master.restart()?;
    works(&connect(&url(&all, Sentinels::NAME, 1_000)).await?, "a").await
}
