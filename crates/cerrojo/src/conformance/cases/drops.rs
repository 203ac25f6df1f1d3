//! A guard may be dropped anywhere, and a future at any await. Nothing stays behind in the store.
//!
//! The cases about futures poll one n times, let the executor run after each poll, and drop the future. They raise n until the
//! future completes. On one thread and without real I/O, that reaches every await.

use std::{
    future::poll_fn,
    panic::{AssertUnwindSafe, catch_unwind, resume_unwind},
    pin::{Pin, pin},
    sync::Arc,
    task::{Context, Poll, Waker},
    time::Duration,
};

use tokio::sync::oneshot;

use crate::{
    Deadline, ErrorKind, Instant, LeaseState, Locker, Ttl, clock,
    conformance::{
        checks::{Failure, PATIENCE, Verdict, check, soon},
        harness::Harness,
        site::{GuardOf, Site, enter, granted, job, on_own_thread},
    },
    spi::{Backend, Inspect, Lease, Request},
};

/// Acquires with a TTL that does not end, drops the guard as `end` does, and sees that the lock is free.
async fn dropped_by<H: Harness>(
    site: Site<H>,
    end: impl FnOnce(GuardOf<H>) + Send + 'static,
) -> Verdict {
    let (locker, ttl) = (site.locker().await?, site.long_ttl());
    let guard = locker.acquire(job()?).ttl(ttl).await?;
    end(guard);
    let (guard, _) = enter(&site.locker().await?, &job()?, ttl).await?;
    guard.release().await?;
    Ok(())
}

// Proves: clean-up
pub(super) async fn a_guard_dropped_in_a_task_frees<H: Harness>(site: Site<H>) -> Verdict {
    dropped_by(site, |guard| drop(tokio::spawn(async move { drop(guard) }))).await
}

// Proves: clean-up
pub(super) async fn a_guard_dropped_without_a_runtime_frees<H: Harness>(site: Site<H>) -> Verdict {
    dropped_by(site, |guard| drop(std::thread::spawn(move || drop(guard)).join())).await
}

// Proves: clean-up
pub(super) async fn a_guard_dropped_in_a_panic_frees<H: Harness>(site: Site<H>) -> Verdict {
    dropped_by(site, |guard| {
        let panicked = catch_unwind(AssertUnwindSafe(move || {
            let _guard = guard;
            resume_unwind(Box::new("unwinding with a guard"));
        }));
        drop(panicked);
    })
    .await
}

// Proves: clean-up
pub(super) async fn a_guard_outlives_its_runtime<H: Harness>(site: Site<H>) -> Verdict {
    let (ttl, site) = (site.short_ttl(), Arc::new(site));
    let there = Arc::clone(&site);
    let guards = on_own_thread(move || async move {
        let locker = there.locker().await?;
        let kept = locker.acquire(job()?).ttl(ttl).await?;
        let released = locker.acquire("released").ttl(ttl).await?;
        let dropped = locker.acquire("dropped").ttl(ttl).await?;
        Ok::<_, Failure>((kept, released, dropped))
    });
    let (kept, released, dropped) = soon("the guards", guards).await???;
    drop(std::thread::spawn(move || drop(dropped)).join());
    let answer = soon("an answer", released.release()).await?;
    let kinds = [ErrorKind::Indeterminate, ErrorKind::Lost];
    let honest = answer.as_ref().is_err_and(|error| kinds.contains(&error.kind()));
    check!(honest, "a release without a runtime said {answer:?}");
    let locker = site.locker().await?;
    let (next, _) = enter(&locker, &job()?, site.long_ttl()).await?;
    check!(
        kept.state() == LeaseState::Lost,
        "the next entered when the holder read {:?}",
        kept.state()
    );
    soon("lost", kept.lost()).await?;
    next.release().await?;
    for name in ["released", "dropped"] {
        enter(&locker, &name.parse()?, site.long_ttl()).await?.0.release().await?;
    }
    Ok(())
}

/// As when `main` returns while a guard lives, has just been dropped, or is still waited for.
// Proves: clean-up
pub(super) async fn the_locks_of_an_ended_runtime_are_released<H: Harness>(
    site: Site<H>,
) -> Verdict {
    let (ttl, site) = (site.long_ttl(), Arc::new(site));
    let held = site.locker().await?.acquire("waited for").ttl(ttl).await?;
    let there = Arc::clone(&site);
    let ended = on_own_thread(move || async move {
        let locker = there.locker().await?;
        let kept = locker.acquire("kept").ttl(ttl).await?;
        tokio::spawn(async move { kept.lost().await });
        tokio::spawn(async move { locker.acquire("waited for").ttl(ttl).await });
        let locker = there.locker().await?;
        // Long enough for the waiter to join the queue.
        clock::sleep(Duration::from_millis(200)).await;
        drop(locker.acquire("dropped").ttl(ttl).await?);
        Ok::<_, Failure>(())
    });
    soon("the end of the runtime", ended).await???;
    held.release().await?;
    let locker = site.locker().await?;
    for name in ["dropped", "kept", "waited for"] {
        enter(&locker, &name.parse()?, ttl).await?.0.release().await?;
    }
    Ok(())
}

/// As in a program with a runtime for each of its threads, or of its tests: the one that has opened the store ends first.
// Proves: owner-only
pub(super) async fn a_lock_survives_the_end_of_another_runtime<H: Harness>(
    site: Site<H>,
) -> Verdict {
    let (ttl, site) = (site.short_ttl(), Arc::new(site));
    let (there, (opened, locker), (end, ending)) =
        (Arc::clone(&site), oneshot::channel(), oneshot::channel::<()>());
    let ended = on_own_thread(move || async move {
        let locker = there.locker().await?;
        locker.acquire("elsewhere").ttl(ttl).await?.release().await?;
        // The send fails only if the case has ended already.
        drop(opened.send(locker));
        drop(ending.await);
        Ok::<_, Failure>(())
    });
    let locker = soon("a locker", locker).await??;
    let guard = locker.acquire(job()?).ttl(ttl).await?;
    drop(end);
    soon("the end of the runtime", ended).await???;
    clock::sleep(ttl.get() * 2).await;
    check!(guard.state() == LeaseState::Held, "the lock reads {:?}", guard.state());
    locker.acquire("another").ttl(ttl).await?.release().await?;
    guard.release().await?;
    Ok(())
}

pub(super) async fn acquire_without_a_runtime_is_refused<H: Harness>(site: Site<H>) -> Verdict {
    let locker = site.locker().await?;
    let answer = std::thread::spawn(move || {
        let mut acquire = locker.acquire("job").into_future();
        match acquire.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(answer) => answer.map(drop).map_err(|error| error.kind()),
            Poll::Pending => Ok(()),
        }
    });
    let answer = answer.join().map_err(|_| Failure::new("panicked"))?;
    check!(answer == Err(ErrorKind::Invalid), "answered {answer:?}");
    Ok(())
}

pub(super) async fn closing_waits_for_releases_and_ends_waiters<H: Harness>(
    site: Site<H>,
) -> Verdict {
    let (locker, ttl) = (site.locker().await?, site.long_ttl());
    let guards = [locker.acquire(job()?).ttl(ttl).await?, locker.acquire("other").ttl(ttl).await?];
    let waiting = locker.clone();
    let waiter = tokio::spawn(async move { waiting.acquire("job").await });
    let closing = locker.clone();
    let closing =
        tokio::spawn(async move { closing.close(Deadline::after(Duration::from_secs(60))).await });
    let answer = soon("the waiter's end", waiter).await??;
    check!(answer.is_err(), "a waiter entered a closed locker");
    clock::sleep(Duration::from_millis(50)).await;
    check!(!closing.is_finished(), "closed while locks were held");
    drop(guards);
    soon("the end of closing", closing).await???;
    let left = site.locker().await?.list(None, 10).await?;
    check!(left.is_empty(), "closed, and yet held: {left:?}");
    let answer = locker.acquire(job()?).await;
    check!(
        answer.is_err_and(|error| error.kind() == ErrorKind::Unavailable),
        "a closed locker acquires"
    );
    Ok(())
}

pub(super) async fn closing_ends_at_its_deadline<H: Harness>(site: Site<H>) -> Verdict {
    let locker = site.locker().await?;
    let guard = locker.acquire(job()?).ttl(site.long_ttl()).await?;
    let deadline = Deadline::after(Duration::from_millis(100));
    let answer = soon("the end of closing", locker.close(deadline)).await?;
    let unknown = answer.as_ref().is_err_and(|error| error.kind() == ErrorKind::Indeterminate);
    check!(unknown && deadline.has_passed(), "closing said {answer:?}");
    check!(guard.state() == LeaseState::Held, "closing took a lock away");
    guard.release().await?;
    soon("the end of closing", locker.close(Deadline::after(Duration::from_secs(60)))).await??;
    Ok(())
}

/// A future that is not complete after this many polls is waiting for time to pass.
const POLLS_MAX: usize = 20_000;

/// Every number up to 32, and then larger steps.
fn numbers_of_polls() -> impl Iterator<Item = usize> {
    std::iter::successors(Some(0), |&polls| {
        Some(if polls < 32 { polls + 1 } else { polls * 5 / 4 })
    })
    .take_while(|polls| *polls <= POLLS_MAX)
}

/// Polls at most `times` times, and lets the executor run after each. Returns whether the future completed.
async fn poll_times<F: Future + ?Sized>(mut future: Pin<&mut F>, times: usize) -> bool {
    for _ in 0..times {
        if poll_fn(|context| Poll::Ready(future.as_mut().poll(context).is_ready())).await {
            return true;
        }
        tokio::task::yield_now().await;
    }
    false
}

/// Another client gets in, long before any TTL ends.
async fn is_free<B: Backend>(locker: &Locker<B>, ttl: Ttl) -> Verdict {
    let (guard, _) = soon("the lock is free", enter(locker, &job()?, ttl)).await??;
    guard.release().await?;
    Ok(())
}

/// What was dropped is given back in the background, long before its TTL ends.
async fn nothing_is_left<B: Backend>(locker: &Locker<B>) -> Verdict {
    let end = Instant::now() + PATIENCE;
    loop {
        let left = locker.list(None, 10).await?;
        if left.is_empty() {
            return Ok(());
        }
        check!(Instant::now() < end, "left behind: {left:?}");
        clock::sleep(Duration::from_millis(10)).await;
    }
}

// Proves: clean-up
pub(super) async fn acquire_of_a_free_lock_may_be_dropped_at_any_poll<H: Harness>(
    site: Site<H>,
) -> Verdict {
    let (locker, other, ttl) = (site.locker().await?, site.locker().await?, site.long_ttl());
    for polls in numbers_of_polls() {
        let mut acquire = locker.acquire(job()?).ttl(ttl).into_future();
        let completed = poll_times(acquire.as_mut(), polls).await;
        drop(acquire);
        is_free(&other, ttl).await?;
        if completed {
            break;
        }
    }
    nothing_is_left(&other).await
}

// Proves: clean-up
pub(super) async fn acquire_of_a_held_lock_may_be_dropped_at_any_poll<H: Harness>(
    site: Site<H>,
) -> Verdict {
    let (holder, locker, other) =
        (site.locker().await?, site.locker().await?, site.locker().await?);
    let ttl = site.long_ttl();
    for polls in numbers_of_polls() {
        let guard = holder.acquire(job()?).ttl(ttl).wait(PATIENCE).await?;
        let mut acquire = locker.acquire(job()?).ttl(ttl).into_future();
        let early = poll_times(acquire.as_mut(), polls / 2).await;
        check!(!early, "acquired what is held");
        let released = guard.release();
        let (completed, released) =
            tokio::join!(poll_times(acquire.as_mut(), polls - polls / 2), released);
        released?;
        drop(acquire);
        is_free(&other, ttl).await?;
        if completed {
            break;
        }
    }
    nothing_is_left(&other).await
}

// Proves: clean-up
pub(super) async fn release_may_be_dropped_at_any_poll<H: Harness>(site: Site<H>) -> Verdict {
    let (locker, other, ttl) = (site.locker().await?, site.locker().await?, site.long_ttl());
    for polls in numbers_of_polls() {
        let guard = locker.acquire(job()?).ttl(ttl).wait(PATIENCE).await?;
        let completed = {
            let release = pin!(guard.release());
            poll_times(release, polls).await
        };
        is_free(&other, ttl).await?;
        if completed {
            break;
        }
    }
    nothing_is_left(&other).await
}

// Proves: clean-up
pub(super) async fn renew_may_be_dropped_at_any_poll<H: Harness>(site: Site<H>) -> Verdict {
    let (backend, other, ttl) = (site.backend().await?, site.locker().await?, site.long_ttl());
    for polls in numbers_of_polls() {
        let mut lease = granted(&backend, &Request::new(job()?, ttl)).await?;
        let completed = {
            let renewal = pin!(lease.renew());
            poll_times(renewal, polls).await
        };
        if polls % 2 == 0 {
            lease.renew().await?;
        }
        // The dropped call does not take effect after this.
        lease.release().await?;
        is_free(&other, ttl).await?;
        if completed {
            break;
        }
    }
    nothing_is_left(&other).await
}

// Proves: detached-lease
pub(super) async fn resume_may_be_dropped_at_any_poll_and_frees_nothing<H: Harness>(
    site: Site<H>,
) -> Verdict {
    let (holder, other, ttl) = (site.locker().await?, site.locker().await?, site.long_ttl());
    let guard = holder.acquire(job()?).ttl(ttl).await?;
    for polls in numbers_of_polls() {
        let completed = {
            let (name, owner) = (job()?, guard.owner());
            let resumed = pin!(other.resume(&name, owner, ttl));
            poll_times(resumed, polls).await
        };
        if completed {
            // Its guard was dropped, which is a release.
            break;
        }
        check!(other.try_acquire(job()?).await.is_err(), "freed after {polls} polls");
    }
    drop(guard);
    nothing_is_left(&holder).await
}

pub(super) async fn the_backends_release_may_be_dropped_at_any_poll<H: Harness>(
    site: Site<H>,
) -> Verdict {
    let (backend, other, ttl) = (site.backend().await?, site.locker().await?, site.long_ttl());
    for polls in numbers_of_polls() {
        let mut lease = granted(&backend, &Request::new(job()?, ttl)).await?;
        let completed = {
            let release = pin!(lease.release());
            poll_times(release, polls).await
        };
        if !completed {
            // It may have taken effect before.
            drop(lease.release().await);
        }
        let next = Request::new(job()?, ttl);
        let mut next_lease = granted(&backend, &next).await?;
        clock::sleep(std::time::Duration::from_millis(1)).await;
        let holder = backend.holder(&job()?).await?;
        let is_next = holder.as_ref().is_some_and(|holder| holder.owner == next.owner().short());
        check!(is_next, "a dropped release took effect later: {holder:?}");
        next_lease.release().await?;
        if completed {
            break;
        }
    }
    nothing_is_left(&other).await
}
