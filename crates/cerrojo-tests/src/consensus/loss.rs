//! When a holder loses its lock, and when it must not: ended sessions, kills, freezes and jumps of the wall clock.

use std::time::Duration;

use cerrojo::{
    ErrorKind, FencedGuard, Instant, LeaseState, Result, clock,
    fence::{FileError, file::FencedFile},
};
use cerrojo_testbed::{ClockSkew, Process};

use super::{
    site::{ENDLESS_MS, Site, in_time},
    store::Store,
};
use crate::{
    checks::{is_lost, kind},
    child::{opened, opened_under, say},
    test::{Outcome, runtime},
    time::{LONG, millis, ttl},
    waiter::{NAME, Waiter},
    waiter_process::{Child, ROLE},
};

/// The time in which a holder must notice that somebody has ended its session.
const TOLD: Duration = Duration::from_secs(1);

/// All locks of the session are reported lost within a second, and the next acquisition gets a new session.
// Proves: loss-on-time
pub async fn a_session_ended_by_another_client_is_lost_for_all_its_locks_at_once<S: Store>(
    site: Site<S>,
) -> Outcome {
    in_time(TOLD, async || ended_by_another(&site).await).await
}

/// Returns how long the holder takes to notice the end of its session.
async fn ended_by_another<S: Store>(site: &Site<S>) -> Outcome<Duration> {
    let locks = site.locks().await?;
    let mut held = Vec::new();
    for name in ["a", "b", "c"] {
        held.push(locks.acquire(name).ttl(ttl(ENDLESS_MS)).await?);
    }
    let other = locks.acquire("other").ttl(ttl(ENDLESS_MS / 2)).await?;
    let session = site.first("a")?.session;
    assert_eq!([site.first("b")?.session, site.first("c")?.session], [session; 2]);
    assert_ne!(site.first("other")?.session, session);
    site.end_session(session)?;
    let ended = Instant::now();
    for guard in &held {
        is_lost(guard).await?;
    }
    let told = Instant::now().since(ended);
    assert_eq!(other.state(), LeaseState::Held);
    let token = held[0].token();
    // The locker grants these names again only after their guards or their validity have ended.
    drop(held);
    let again = locks.acquire("a").ttl(ttl(ENDLESS_MS)).wait(LONG).await?;
    assert!(again.token() > token);
    assert_ne!(site.first("a")?.session, session);
    again.release().await?;
    other.release().await?;
    Ok(told)
}

/// The TTL of holders that are killed or frozen.
const TTL: Duration = Duration::from_secs(3);
const NEXT_ENTERS: Duration = Duration::from_secs(1);

/// The bound is the TTL, plus one second, plus the time that the servers need to notice.
// Proves: progress
pub async fn the_next_enters_a_second_after_the_ttl_of_a_killed_holder<S: Store>(
    site: Site<S>,
) -> Outcome {
    in_time(TTL + NEXT_ENTERS + S::GRAIN, async || after_a_kill(&site).await).await
}

/// Returns the time from the kill of a holder to the next grant.
async fn after_a_kill<S: Store>(site: &Site<S>) -> Outcome<Duration> {
    let mut child = Child::open(&site.url(""))?;
    child.wait_for_lock(TTL.as_secs() * 1_000)?;
    let token = child.granted()?.token;
    let waiter = Waiter::start(&site.locks().await?, ttl(ENDLESS_MS));
    site.until_queued(2).await?;
    child.0.kill()?;
    let (guard, delay) = waiter.entered_after(Instant::now()).await?;
    assert!(guard.token().get() > token);
    guard.release().await?;
    Ok(delay)
}

/// A process that has the lock, and writes when it is told to.
fn writer<S: Store>(site: &Site<S>, place: &str) -> Outcome<Process> {
    let child = opened(&["write", &site.url(""), place])?;
    assert_eq!(child.line(LONG)?, "holds");
    Ok(child)
}

pub(super) fn play<S: Store>(url: &str, more: &[&str]) -> Result<()> {
    let [place] = more else { panic!("write {more:?}") };
    let runtime = runtime();
    runtime.block_on(async {
        let locks = S::open(url).await?;
        say("open");
        let guard = locks.acquire(NAME).ttl(ttl(TTL.as_secs() * 1_000)).await?;
        say("holds");
        std::io::stdin().read_line(&mut String::new()).unwrap();
        // The guard must see the loss by the clock, before the keeper has run.
        let state = guard.state();
        let written = write(&FencedFile::at(*place), &guard, "late").await;
        say(&format!("{state:?} {}", if written.is_ok() { "wrote" } else { "refused" }));
        Ok(())
    })
}

async fn write(
    file: &FencedFile,
    guard: &FencedGuard,
    text: &'static str,
) -> std::result::Result<(), FileError> {
    file.update(guard.token(), guard.store_id(), move |_| text).await
}

// Proves: loss-on-time, fence
pub async fn a_frozen_holder_is_taken_over_reads_lost_and_its_write_is_refused<S: Store>(
    site: Site<S>,
) -> Outcome {
    let folder = tempfile::tempdir()?;
    let place = folder.path().join("file");
    let mut frozen = writer(&site, &place.display().to_string())?;
    frozen.freeze()?;
    let guard = site.locks().await?.acquire(NAME).wait(LONG).await?;
    let file = FencedFile::at(&place);
    write(&file, &guard, "newer").await?;
    frozen.thaw()?;
    assert_eq!(frozen.ask("write", LONG)?, "Lost refused");
    assert_eq!(std::fs::read_to_string(&place)?, "newer");
    Ok(guard.release().await?)
}

/// A process that is frozen for less than its session lasts has lost nothing.
pub async fn a_holder_frozen_for_a_moment_holds_on<S: Store>(site: Site<S>) -> Outcome {
    let folder = tempfile::tempdir()?;
    let mut frozen = writer(&site, &folder.path().join("file").display().to_string())?;
    frozen.freeze()?;
    clock::sleep(TTL / 10).await;
    frozen.thaw()?;
    assert_eq!(frozen.ask("write", LONG)?, "Held wrote");
    Ok(())
}

// Proves: loss-on-time
pub async fn locks_may_have_a_session_each<S: Store>(site: Site<S>) -> Outcome {
    let locks = S::open(&site.url("sessions=per-lock")).await?;
    let (first, second) = (locks.acquire(NAME).await?, locks.acquire("other").await?);
    site.end_session(site.first(NAME)?.session)?;
    is_lost(&first).await?;
    assert_eq!(second.state(), LeaseState::Held);
    Ok(second.release().await?)
}

/// A jump of the wall clock that is longer than any lease.
const JUMP_NANOS: i64 = 3_600_000_000_000;
const JUMP_TTL_MS: u64 = 3_000;

// Proves: loss-on-time
pub async fn a_holder_whose_wall_clock_jumps_holds_on<S: Store>(site: Site<S>) -> Outcome {
    let skew = ClockSkew::new()?;
    let mut child = Child(opened_under(&skew, &[ROLE, &site.url("")])?);
    child.wait_for_lock(JUMP_TTL_MS)?;
    let token = child.granted()?.token;
    let locks = site.locks().await?;
    for ahead in [JUMP_NANOS, -JUMP_NANOS, 0] {
        skew.set_nanos(ahead)?;
        clock::sleep(millis(JUMP_TTL_MS)).await;
        assert_eq!(kind(locks.try_acquire(NAME).await), Some(ErrorKind::Contended));
    }
    child.release()?;
    let guard = locks.acquire(NAME).ttl(ttl(JUMP_TTL_MS)).await?;
    assert!(guard.token().get() > token);
    Ok(guard.release().await?)
}
