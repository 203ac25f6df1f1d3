//! The server's data: every key has an expiry, and other clients flush our scripts, or delete or overwrite our keys.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    thread::JoinHandle,
};

use cerrojo::{ErrorKind, Instant, LeaseState, clock, spi::Break};
use cerrojo_testbed::{Process, RedisServer};
use cerrojo_tests::{
    LONG, Outcome, check_error, eventually, goes_on, is_lost, kind, millis, test, ttl,
};
use libtest_mimic::{Failed, Trial};

use super::{
    child,
    site::{Locks, Site, connect},
};

pub(crate) fn tests() -> Vec<Trial> {
    vec![
        // Proves: clean-up
        test("no_key_is_ever_without_an_expiry_and_all_of_them_go", expiries),
        test("scripts_that_the_server_forgets_are_not_missed", forgotten_scripts),
        // Proves: loss-on-time
        test("a_key_deleted_by_hand_ends_an_overlap_at_the_first_holders_next_renewal", deleted),
        // Proves: loss-on-time
        test("a_key_overwritten_by_a_stranger_is_lost_and_left_alone", overwritten),
        test("a_key_of_another_type_is_told_and_left_alone", wrong_type),
    ]
}

/// The keys without an expiry, in one step of the server.
const ETERNAL: &str = "local eternal = {} \
    for _, key in ipairs(redis.call('KEYS', '*')) do \
      if redis.call('PTTL', key) == -1 then table.insert(eternal, key) end \
    end \
    return eternal";

/// Checks the keys until it is told to stop, and counts its checks.
struct Watcher {
    stop: Arc<AtomicBool>,
    thread: JoinHandle<std::io::Result<u64>>,
}

impl Watcher {
    fn start(server: &RedisServer) -> std::io::Result<Self> {
        let (stop, mut client) = (Arc::new(AtomicBool::new(false)), server.client()?);
        let stopped = Arc::clone(&stop);
        let thread = std::thread::spawn(move || {
            let mut looks = 0;
            while !stopped.load(Ordering::Relaxed) {
                let eternal = client.command(&["EVAL", ETERNAL, "0"])?;
                if eternal != "" {
                    return Err(std::io::Error::other(format!("without an expiry: {eternal}")));
                }
                looks += 1;
            }
            Ok(looks)
        });
        Ok(Self { stop, thread })
    }

    fn finish(self) -> Result<u64, Failed> {
        self.stop.store(true, Ordering::Relaxed);
        Ok(self.thread.join().unwrap()?)
    }
}

/// Processes that acquire, wait, renew and release, of which some are killed, while connections are cut and locks broken.
async fn expiries() -> Outcome {
    let site = Site::start()?;
    let watcher = Watcher::start(&site.server)?;
    let locks = site.locks().await?;
    for round in 0..4 {
        let mut children =
            [child::churner(&site.url(""))?, child::churner(&site.url("overtake=yes"))?];
        for name in 0..6 {
            clock::sleep(millis(100)).await;
            let when = if round % 2 == 0 { Break::Now } else { Break::AtExpiry };
            drop(locks.break_lock(&format!("n{name}").parse()?, when).await);
        }
        site.proxy.cut()?;
        clock::sleep(millis(300)).await;
        children.iter_mut().try_for_each(|child| child.kill().map(drop))?;
    }
    // The longest expiry is that of a waiter's place, 6 s.
    let end = clock::within(LONG, async {
        while site.server.command(&["DBSIZE"])? != "0" {
            clock::sleep(millis(100)).await;
        }
        Ok::<_, Failed>(())
    });
    end.await.map_err(|_| format!("left: {:?}", site.server.command(&["KEYS", "*"])))??;
    let looks = watcher.finish()?;
    assert!(looks > 500, "looked {looks} times only");
    Ok(())
}

async fn forgotten_scripts() -> Outcome {
    let site = Site::start()?;
    // The flushes keep the server busy. So a release gets the core's 5 s, and the lease outlasts such a stall.
    let locks = connect(&site.url("call_limit_ms=20000")).await?;
    let held = locks.acquire("held").ttl(ttl(9_000)).await?;
    let mut flusher = site.server.client()?;
    let stop = Arc::new(AtomicBool::new(false));
    let stopped = Arc::clone(&stop);
    let thread = std::thread::spawn(move || {
        let mut flushes = 0;
        while !stopped.load(Ordering::Relaxed) {
            flusher.command(&["SCRIPT", "FLUSH"])?;
            flushes += 1;
        }
        Ok::<u64, std::io::Error>(flushes)
    });
    let tasks = (0..8).map(|task| tokio::spawn(cycle(locks.clone(), format!("n{}", task % 4))));
    for task in tasks.collect::<Vec<_>>() {
        task.await?.map_err(|error| format!("{error:?}"))?;
    }
    goes_on(&held).await?;
    assert_eq!(held.state(), LeaseState::Held);
    stop.store(true, Ordering::Relaxed);
    assert!(thread.join().unwrap()? > 100);
    held.release().await?;
    eventually("an empty database", || Ok(site.server.command(&["DBSIZE"])? == "0")).await
}

/// Nothing here may fail.
async fn cycle(locks: Locks, name: String) -> cerrojo::Result<()> {
    for _ in 0..50 {
        let guard = locks.acquire(name.as_str()).wait(LONG).await?;
        locks.holder(guard.name()).await?;
        guard.release().await?;
    }
    Ok(())
}

/// The short form, or the long one with `CERROJO_TEST_LONG`: the TTL, the time between two deletions in ms, their number.
fn form() -> (u64, u64, u32) {
    match std::env::var_os("CERROJO_TEST_LONG") {
        None => (2_000, 1_200, 9),
        Some(_) => (5_000, 3_000, 20),
    }
}

/// One stay of a process at the lock, on the machine's clock.
#[derive(Clone, Copy, Debug)]
struct Stay {
    from: Instant,
    to: Instant,
    /// The end of validity that was known of before it read lost.
    lost_before: Option<Instant>,
}

async fn deleted() -> Outcome {
    let site = Site::start()?;
    let (ttl_ms, pause_ms, deletions) = form();
    let members = (0..5).map(|number| child::member(&site.url(""), number, ttl_ms));
    let mut members: Vec<_> = members.collect::<Result<_, _>>()?;
    for _ in 0..deletions {
        clock::sleep(millis(pause_ms)).await;
        site.server.command(&["DEL", "cerrojo:{job}"])?;
    }
    members.iter_mut().for_each(Process::hang_up);
    let mut stays = Vec::new();
    for member in &members {
        stays.extend(read(&member.rest(LONG)?)?);
    }
    stays.sort_by_key(|stay| stay.from);
    check_overlaps(&stays, millis(ttl_ms));
    Ok(())
}

/// A member's stays; its own lock was held and renewed all the time.
fn read(said: &[String]) -> Result<Vec<Stay>, Failed> {
    let (mut stays, mut from) = (Vec::new(), None);
    for line in said {
        let words: Vec<&str> = line.split(' ').collect();
        let at = |index: usize| words[index].parse().map(Instant::from_nanos);
        match words[0] {
            "in" => from = Some(at(1)?),
            "out" => stays.push(Stay { from: from.ok_or("in?")?, to: at(1)?, lost_before: None }),
            "lost" => {
                let (to, until) = (at(1)?, at(2)?);
                stays.push(Stay { from: from.ok_or("in?")?, to, lost_before: Some(until) });
            }
            "own" => {
                assert_eq!(words[1], "Held", "its own lock: {said:?}");
                assert!(words[2].parse::<u32>()? >= 8, "{} renewals of its own lock", words[2]);
                return Ok(stays);
            }
            _ => return Err(line.as_str().into()),
        }
    }
    Err(format!("a member ended early: {said:?}").into())
}

fn check_overlaps(stays: &[Stay], ttl: std::time::Duration) {
    let (mut overlaps, mut by_renewal) = (0, 0);
    for (at, first) in stays.iter().enumerate() {
        let Some(next) = stays[at + 1..].iter().find(|next| next.from < first.to) else { continue };
        overlaps += 1;
        // A stay can be over before its next renewal, which is due within a third of the TTL. The rest is for a busy machine.
        let is_short = first.to.since(next.from) < ttl / 2;
        assert!(first.lost_before.is_some() || is_short, "{first:?} was not told of {next:?}");
        let until = first.lost_before.unwrap_or(first.to);
        let end = first.to.min(until);
        assert!(end.since(next.from) < ttl, "{first:?} and {next:?}");
        by_renewal += u32::from(first.to < until);
    }
    assert!(overlaps > 0, "nobody entered beside a holder: {stays:?}");
    // A holder that cannot reach the server relies on the end of its validity.
    assert!(by_renewal * 2 > overlaps, "{by_renewal} of {overlaps} were told by a renewal");
}

async fn overwritten() -> Outcome {
    let site = Site::start()?;
    let locks = site.locks().await?;
    let key = "cerrojo:{a}";
    let is_theirs = || Ok::<_, Failed>(site.server.command(&["GET", key])? == "stranger");
    let released = locks.acquire("a").await?;
    site.server.command(&["SET", key, "stranger", "EX", "60"])?;
    assert_eq!(kind(released.release().await), Some(ErrorKind::Lost));
    assert!(is_theirs()?);
    site.server.command(&["DEL", key])?;
    let renewed = locks.acquire("a").ttl(ttl(30_000)).await?;
    let (name, owner) = (renewed.name().clone(), renewed.owner());
    site.server.command(&["SET", key, "stranger", "EX", "60"])?;
    assert_eq!(kind(locks.resume(&name, owner, ttl(30_000)).await), Some(ErrorKind::Lost));
    let held = locks.acquire("b").ttl(ttl(2_000)).await?;
    let until = held.valid_until().ok_or("lost at once")?;
    site.server.command(&["SET", "cerrojo:{b}", "stranger", "EX", "60"])?;
    is_lost(&held).await?;
    assert!(Instant::now() < until + ttl(2_000).get());
    drop(renewed);
    assert_eq!(kind(locks.acquire("a").wait(millis(500)).await), Some(ErrorKind::Contended));
    assert!(is_theirs()?);
    Ok(())
}

async fn wrong_type() -> Outcome {
    let site = Site::start()?;
    let locks = site.locks().await?;
    let other = locks.acquire("other").ttl(ttl(3_000)).await?;
    site.server.command(&["RPUSH", "cerrojo:{a}", "mine"])?;
    let name = "a".parse()?;
    let (invalid, words) = ([ErrorKind::Invalid], ["WRONGTYPE", "choose another name or prefix"]);
    let errors = [
        locks.try_acquire("a").await.unwrap_err(),
        locks.acquire("a").wait(LONG).await.unwrap_err(),
        locks.holder(&name).await.unwrap_err(),
        locks.break_lock(&name, Break::Now).await.unwrap_err(),
        locks.resume(&name, other.owner(), ttl(1_000)).await.unwrap_err(),
    ];
    for error in &errors {
        check_error(error, &invalid, &words)?;
    }
    assert_eq!(site.server.command(&["LRANGE", "cerrojo:{a}", "0", "-1"])?, "mine");
    assert_eq!(locks.list(None, 10).await?.len(), 1);
    goes_on(&other).await?;
    assert_eq!(other.state(), LeaseState::Held);
    Ok(other.release().await?)
}
