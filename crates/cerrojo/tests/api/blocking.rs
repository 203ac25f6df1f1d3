use std::{
    ops::ControlFlow,
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    thread,
    time::Duration,
};

use cerrojo::{Break, Deadline, ErrorKind, Result, Wait, blocking, fence::log::FencedLog};

fn locks() -> blocking::FencedLocker {
    blocking::connect("memory:").unwrap().into_fenced().unwrap()
}

#[test]
fn threads_lose_no_update() {
    let (shared, count) = (locks(), AtomicU64::new(0));
    let add = |_: &_| {
        let before = count.load(Relaxed);
        thread::yield_now();
        count.store(before + 1, Relaxed);
    };
    thread::scope(|scope| {
        for locks in [shared.clone(), shared, locks(), locks()] {
            scope.spawn(move || (0..50).for_each(|_| locks.with("count", add).unwrap()));
        }
    });
    assert_eq!(count.into_inner(), 200);
}

// Proves: passing
#[test]
fn threads_that_pass_a_lease_get_rising_tokens() {
    let (locks, last) = (locks(), AtomicU64::new(0));
    let note = |guard: &blocking::PassingGuard<cerrojo::FencedGuard>| {
        assert!(last.swap(guard.token().get(), Relaxed) < guard.token().get());
        thread::yield_now();
        assert_eq!(last.load(Relaxed), guard.token().get());
    };
    thread::scope(|scope| {
        for _ in 0..4 {
            scope.spawn(|| {
                (0..50).for_each(|_| locks.request("pass").passing().with(note).unwrap());
            });
        }
    });
    assert_eq!(locks.holder("pass").unwrap(), None);
}

#[test]
fn a_guard_outlives_its_locker_is_renewed_and_releases_when_dropped() -> Result<()> {
    let guard = locks().request("renewed").ttl(Duration::from_secs(6)).acquire()?;
    while guard.renewals() < 2 {
        guard.sleep(Duration::from_millis(50))?;
    }
    let other = locks();
    assert_eq!(other.try_acquire("renewed").unwrap_err().kind(), ErrorKind::Contended);
    drop(guard);
    assert_eq!(other.holder("renewed")?, None);
    Ok(())
}

#[test]
fn a_loss_ends_the_sleep_and_fails_the_work() {
    let locks = locks();
    let outcome = locks.request("broken").ttl(Duration::from_secs(3)).with(|guard| {
        locks.break_lock("broken", Break::Now).unwrap();
        assert_eq!(guard.sleep(Wait::Forever).unwrap_err().kind(), ErrorKind::Lost);
    });
    assert_eq!(outcome.unwrap_err().kind(), ErrorKind::Lost);
}

#[test]
fn dropping_a_broken_guard_leaves_what_another_process_was_promised() -> Result<()> {
    let (own, other) = (locks(), locks());
    let guard = own.request("given out").ttl(Duration::from_secs(3)).acquire()?;
    other.renew("given out", guard.claim().owner, Duration::from_secs(600))?;
    let renewals = guard.renewals();
    while guard.renewals() < renewals + 2 {
        guard.sleep(Duration::from_millis(50))?;
    }
    other.break_lock("given out", Break::AtExpiry)?;
    assert_eq!(guard.sleep(Wait::Forever).unwrap_err().kind(), ErrorKind::Lost);
    drop((guard, own));
    assert!(other.holder("given out")?.is_some());
    Ok(())
}

#[test]
fn dropping_a_broken_guard_that_nobody_else_knows_waits_for_the_release() -> Result<()> {
    let (own, other) = (locks(), locks());
    let guard = own.request("kept secret").ttl(Duration::from_secs(3)).acquire()?;
    other.break_lock("kept secret", Break::AtExpiry)?;
    assert_eq!(guard.sleep(Wait::Forever).unwrap_err().kind(), ErrorKind::Lost);
    drop(guard);
    assert_eq!(other.holder("kept secret")?, None);
    Ok(())
}

#[test]
fn a_detached_lease_is_resumed_and_passes_a_fence() -> Result<(), Box<dyn std::error::Error>> {
    let (folder, first) = (tempfile::tempdir()?, locks().acquire("resumed")?);
    let (log, owner, token) =
        (FencedLog::at(folder.path().join("log")), first.owner(), first.token());
    first.detach()?;
    let guard = locks().resume("resumed", owner, Duration::from_secs(60))?;
    guard.run(log.under(&guard).append("paid"))??;
    assert_eq!(guard.run(log.state())??.highest(), token.get());
    Ok(guard.release()?)
}

#[test]
fn closing_ends_a_wait_on_another_thread() -> Result<()> {
    let (_guard, waiting) = (locks().acquire("closed")?, locks());
    thread::scope(|scope| {
        let waiter = scope.spawn(|| waiting.acquire("closed").unwrap_err().kind());
        waiting.close(Deadline::after(Duration::from_secs(60)))?;
        assert_eq!(waiter.join().unwrap(), ErrorKind::Unavailable);
        Ok(())
    })
}

#[tokio::test]
async fn inside_of_a_runtime_nothing_panics() {
    let guard = locks().acquire("inside").unwrap();
    assert_eq!(guard.run(async { guard.token() }).unwrap(), guard.token());
    assert_eq!(blocking::connect("nothing:").unwrap_err().kind(), ErrorKind::Invalid);
}

// Proves: self-wait
#[test]
fn a_thread_reads_downgrades_and_is_told_when_it_would_wait_for_itself() -> Result<()> {
    let locks = locks();
    let patient = || locks.request("pages").wait(Duration::from_secs(60));
    let mut writing = locks.acquire("pages")?;
    writing.downgrade()?;
    let reading = patient().shared().acquire()?;
    assert_eq!(locks.holders("pages")?.len(), 2);
    assert!(patient().acquire().unwrap_err().to_string().contains("cannot upgrade"));
    drop((writing, reading));
    let again = locks.with("pages", |_| patient().acquire().unwrap_err())?;
    assert!(again.to_string().contains("not re-entrant"), "{again}");
    Ok(())
}

#[test]
fn a_thread_holds_several_names_and_leads() -> Result<()> {
    let locks = locks();
    let both = locks.acquire_all(["set/2", "set/1"])?;
    assert!(both.get("set/1").unwrap().token() < both.get("set/2").unwrap().token());
    both.check()?;
    both.release()?;
    assert_eq!(locks.holder("set/1")?, None);
    let (mut leaders, mut seen) = (locks.leaders("chair"), Vec::new());
    locks.lead("chair", "node-3", |_| {
        seen.push(leaders.next().unwrap().unwrap().unwrap().identity.label.unwrap());
        if seen.len() < 2 { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    })?;
    assert_eq!(seen, ["node-3", "node-3"]);
    assert_eq!(leaders.next().unwrap()?, None);
    Ok(())
}
