//! Wall clocks of clients and servers that are wrong, or jump.
//!
//! A client with its own clock is this program, started again as `--child talk URL`. It reads commands from its standard input.

use std::collections::HashMap;

use cerrojo::{ErrorKind, FencedGuard, FencingToken, Instant, LeaseState, Result, Ttl, clock};
use cerrojo_testbed::{ClockSkew, PostgresServer, Process};
use cerrojo_tests::{
    LONG, Outcome,
    child::{opened, opened_under, say, talk},
    goes_on, is_lost, kind, millis, runtime, test, ttl, works,
};
use libtest_mimic::Trial;

use super::site::{Site, Waiter, connect, waiter};
use crate::server::{Locks, Shared};

pub(crate) fn tests(shared: &Shared) -> Vec<Trial> {
    vec![
        // Proves: loss-on-time
        shared.test("clocks_of_clients_five_minutes_apart_change_nothing", apart),
        // Proves: progress
        test("a_servers_clock_that_jumps_forward_ends_leases_and_nobody_is_stuck", forward),
        // Proves: progress
        test("a_servers_clock_that_jumps_back_keeps_holders_and_nobody_is_stuck", back),
        test(
            "a_servers_clock_that_jumps_back_keeps_nobody_out_for_longer_than_the_ttl",
            back_without_waiters,
        ),
    ]
}

/// More than any lease and place of a waiter here.
const JUMP_NANOS: i64 = 300_000_000_000;

async fn apart(site: Site) -> Outcome {
    let (url, skew) = (site.url(""), ClockSkew::new()?);
    skew.set_nanos(JUMP_NANOS)?;
    let mut ahead = opened_under(&skew, &["talk", &url])?;
    let mut right = opened(&["talk", &url])?;
    let wall = |child: &mut Process| -> Outcome<i64> { Ok(child.ask("wall", LONG)?.parse()?) };
    assert!(wall(&mut ahead)? - wall(&mut right)? > 280, "no skew");
    for _ in 0..2 {
        hand_over(&site, &mut ahead, &mut right).await?;
        hand_over(&site, &mut right, &mut ahead).await?;
    }
    Ok(())
}

/// One client holds the lock past its TTL while the other waits, and then releases it.
async fn hand_over(site: &Site, from: &mut Process, to: &mut Process) -> Outcome {
    let first: u64 = from.ask("acquire a 3000 20000", LONG)?.parse()?;
    assert!(to.ask("acquire a 3000 0", LONG)?.starts_with("error contended"));
    to.say("acquire a 3000 20000")?;
    site.until_waiting("a", 1).await?;
    let start = Instant::now();
    while Instant::now().since(start) < millis(3_500) {
        assert!(!from.ask("state a", LONG)?.starts_with("Lost"));
        clock::sleep(millis(100)).await;
    }
    assert_eq!(from.ask("release a", LONG)?, "released");
    let next: u64 = to.line(LONG)?.parse()?;
    assert!(next > first);
    assert_eq!(to.ask("release a", LONG)?, "released");
    Ok(())
}

async fn server() -> Outcome<Site> {
    Site::of(&PostgresServer::builder().fast().clock_skew()).await
}

/// Leases have ended by the server's clock: holders learn that from it, before their own validity ends.
async fn forward() -> Outcome {
    let site = server().await?;
    let (locks, others) = (site.direct().await?, site.direct().await?);
    let first = locks.acquire("a").ttl(ttl(9_000)).await?;
    let next = waiter(others, "a", 9_000);
    site.until_waiting("a", 1).await?;
    let until = first.valid_until().ok_or("lost at once")?;
    site.server.set_clock_nanos(JUMP_NANOS)?;
    is_lost(&first).await?;
    assert!(Instant::now() < until, "not told by a renewal");
    let next = next.await??;
    assert!(next.token() > first.token());
    goes_on(&next).await?;
    next.release().await?;
    works(&locks, "a").await
}

/// A lease that is renewed goes on from the server's new time; one whose holder has gone would last as long as the jump,
/// but for the waiter that sees it.
async fn back() -> Outcome {
    let site = server().await?;
    let (locks, others, third) = (site.direct().await?, site.direct().await?, site.direct().await?);
    let held = locks.acquire("held").ttl(ttl(9_000)).await?;
    let left = locks.acquire("left").ttl(ttl(9_000)).await?;
    let (follows_held, follows_left) =
        (waiter(others, "held", 3_000), waiter(third, "left", 3_000));
    site.until_waiting("held", 1).await?;
    site.until_waiting("left", 1).await?;
    let tokens = (held.token(), left.token());
    left.detach().await?;
    site.server.set_clock_nanos(-JUMP_NANOS)?;
    follows(follows_left, tokens.1).await?;
    goes_on(&held).await?;
    assert!(!follows_held.is_finished());
    held.release().await?;
    follows(follows_held, tokens.0).await?;
    works(&locks, "left").await
}

/// A clock that jumps back keeps nobody out for long, even if the lock has no waiters.
async fn back_without_waiters() -> Outcome {
    let site = server().await?;
    let locks = site.direct().await?;
    locks.acquire("left").ttl(ttl(2_000)).await?.detach().await?;
    site.server.set_clock_nanos(-JUMP_NANOS)?;
    let end = Instant::now() + LONG;
    while kind(locks.try_acquire("left").await) == Some(ErrorKind::Contended) {
        assert!(Instant::now() < end, "held for as long as the jump");
        clock::sleep(millis(50)).await;
    }
    works(&locks, "left").await
}

async fn follows(waiting: Waiter, token: FencingToken) -> Outcome {
    let next = clock::within(LONG, waiting).await???;
    assert!(next.token() > token && next.state() != LeaseState::Lost);
    Ok(next.release().await?)
}

/// The roles of child processes.
pub(crate) fn play(_: &str, url: &str, _: &[&str]) -> Result<()> {
    let runtime = runtime();
    let locks = runtime.block_on(connect(url))?;
    say("open");
    let mut held = HashMap::new();
    talk(&runtime, async |words| obey(&locks, &mut held, words).await);
    Ok(())
}

async fn obey(
    locks: &Locks,
    held: &mut HashMap<String, FencedGuard>,
    words: &[&str],
) -> Result<String> {
    match *words {
        ["acquire", name, ttl_ms, wait_ms] => {
            let wait = millis(wait_ms.parse().unwrap());
            let ttl = Ttl::millis(ttl_ms.parse().unwrap())?;
            let guard = locks.acquire(name).ttl(ttl).wait(wait).await?;
            let token = guard.token().get();
            held.insert(name.to_owned(), guard);
            Ok(token.to_string())
        }
        ["release", name] => {
            held.remove(name).unwrap().release().await?;
            Ok("released".to_owned())
        }
        ["state", name] => Ok(format!("{:?} {}", held[name].state(), held[name].renewals())),
        ["wall"] => Ok(wall_seconds().to_string()),
        _ => panic!("no command {words:?}"),
    }
}

#[allow(clippy::disallowed_methods, reason = "shows what the wall clock of this process says")]
fn wall_seconds() -> u64 {
    std::time::SystemTime::UNIX_EPOCH.elapsed().unwrap().as_secs()
}
