//! Shares, sets and leaders, as far as the locker decides. The conformance suite has the stores' side.

use std::{ops::ControlFlow, time::Duration};

use cerrojo::{
    AnyLocker, Break, Deadline, Error, ErrorKind, FencedLocker, Options, Result, Share,
    backend::memory::Memory, clock,
};
use futures_util::{StreamExt, future::join_all, stream};

fn locks() -> FencedLocker {
    FencedLocker::new(Memory::new())
}

/// In paused time, a request that waits for ever ends the test at once.
async fn refusal<T: std::fmt::Debug>(request: impl IntoFuture<Output = Result<T>>) -> Error {
    clock::within(Duration::from_secs(600), request.into_future()).await.unwrap().unwrap_err()
}

#[track_caller]
fn assert_waits_for_itself(error: &Error, advice: &str) {
    let said = error.to_string();
    assert_eq!(error.kind(), ErrorKind::Contended);
    assert!(said.contains("would wait for itself") && said.contains(advice), "{said}");
}

async fn until_queued(locks: &FencedLocker, name: &str) {
    while locks.waiters(name).await.unwrap().is_empty() {
        tokio::task::yield_now().await;
    }
}

// Proves: self-wait
#[tokio::test(start_paused = true)]
async fn an_upgrade_and_a_read_under_the_own_write_fail_at_once() -> Result<()> {
    let locks = locks();
    let reading = locks.acquire("x").shared().await?;
    assert_waits_for_itself(&refusal(locks.acquire("x")).await, "cannot upgrade");
    assert_waits_for_itself(&refusal(locks.acquire_all(["w", "x"])).await, "cannot upgrade");
    // The release is still on its way.
    drop(reading);
    let mut writing = locks.acquire("x").await?;
    assert_waits_for_itself(&refusal(locks.acquire("x").shared()).await, "`Locker::downgrade`");
    writing.downgrade().await?;
    let reading = locks.acquire("x").shared().await?;
    reading.release().await?;
    assert_waits_for_itself(&refusal(locks.acquire("x")).await, "cannot upgrade");
    drop(writing);
    drop(locks.try_acquire("y").await?);
    locks.acquire("y").shared().await?.release().await
}

// Proves: self-wait
#[tokio::test(start_paused = true)]
async fn the_work_of_a_guard_never_waits_for_that_guard() -> Result<()> {
    let (locks, other) = (locks(), locks());
    let again = async |_: &_| {
        other.acquire("x").await.unwrap().release().await.unwrap();
        refusal(locks.acquire("x").behind_own_holds()).await
    };
    assert_waits_for_itself(&locks.with("x", again).await?, "not re-entrant");
    let permits = locks.acquire("x").permits(2, 3).await?;
    drop(permits.run(locks.acquire("x").permits(1, 3).into_future()).await??);
    let error = permits.run(refusal(locks.acquire("x").permits(2, 3))).await?;
    assert_waits_for_itself(&error, "all permits in one request");
    // The other holder may be waiting for a second permit too.
    let _last = locks.acquire("x").permits(1, 3).await?;
    let error = permits.run(refusal(locks.acquire("x").permits(1, 3))).await?;
    assert_waits_for_itself(&error, "all permits in one request");
    Ok(())
}

// Proves: self-wait
#[tokio::test(start_paused = true)]
async fn a_reader_reads_again_unless_a_writer_waits_for_it() -> Result<()> {
    let locks = locks();
    let reading = locks.acquire("x").shared().await?;
    drop(reading.run(locks.acquire("x").shared().into_future()).await??);
    let other = locks.clone();
    let writer = tokio::spawn(async move { other.acquire("x").await?.release().await });
    until_queued(&locks, "x").await;
    let error = reading.run(refusal(locks.acquire("x").shared())).await?;
    assert_waits_for_itself(&error, "a writer waits");
    assert_eq!(error.waiter().map(|waiter| waiter.share), Some(Share::Exclusive));
    drop(reading);
    writer.await.unwrap()
}

// Proves: self-wait
#[tokio::test(start_paused = true)]
async fn an_option_refuses_every_wait_for_the_own_task() -> Result<()> {
    let mut options = Options::default();
    options.guards_stay_in_task = true;
    let locks = FencedLocker::with_options(Memory::new(), options);
    let _held = (locks.acquire("waited").await?, locks.try_acquire("tried").await?);
    for name in ["waited", "tried"] {
        assert_waits_for_itself(&refusal(locks.acquire(name)).await, "not re-entrant");
    }
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn a_task_waits_for_the_guards_that_it_has_handed_on() -> Result<()> {
    let locks = locks();
    let work = |guard| async move {
        clock::sleep(Duration::from_secs(1)).await;
        drop(guard);
    };
    for share in [Share::Exclusive, Share::permits(1, 2)?] {
        for _ in 0..5 {
            tokio::spawn(work(locks.acquire(share.to_string()).share(share).await?));
        }
    }
    let shares = [Share::Shared, Share::Exclusive, Share::Shared];
    for share in shares {
        tokio::spawn(work(locks.acquire("mixed").share(share).behind_own_holds().await?));
    }
    let job = async |share| work(locks.acquire("stream").share(share).await.unwrap()).await;
    assert_eq!(stream::iter(shares).map(job).buffer_unordered(3).count().await, 3);
    Ok(())
}

/// Up to 30 futures of `join_all` share their task's waker.
#[tokio::test(start_paused = true)]
async fn jobs_of_one_task_wait_for_each_other_however_many_they_are() -> Result<()> {
    let locks = locks();
    let work = async |_: &_| clock::sleep(Duration::from_secs(1)).await;
    for (count, others) in [3, 31]
        .into_iter()
        .flat_map(|count| [(count, Share::Shared), (count, Share::permits(1, 4).unwrap())])
    {
        let share = |job| if job == 1 { Share::Exclusive } else { others };
        let jobs = (0..count).map(|job| locks.acquire("x").share(share(job)).with(work));
        join_all(jobs).await.into_iter().collect::<Result<()>>()?;
    }
    for _ in 0..10 {
        let permit = locks.acquire("gpu").permits(1, 4).await?;
        tokio::spawn(async move { permit.run(clock::sleep(Duration::from_secs(1))).await });
    }
    locks.acquire("gpu").await?.release().await
}

// Proves: self-wait
#[tokio::test(start_paused = true)]
async fn a_set_with_an_own_hold_fails_before_it_waits_for_an_earlier_name() -> Result<()> {
    let store = Memory::new();
    let (locks, other) = (FencedLocker::new(store.clone()), FencedLocker::new(store));
    let _earlier = other.acquire("a").await?;
    let error = locks.with("b", async |_| refusal(locks.acquire_all(["a", "b"])).await).await?;
    assert_waits_for_itself(&error, "not re-entrant");
    Ok(())
}

// Proves: any-name
#[tokio::test(start_paused = true)]
async fn acquire_any_waits_behind_other_tasks_and_never_for_its_own_hold() -> Result<()> {
    let locks = locks();
    let (held, other) = (locks.acquire("b").await?, locks.clone());
    tokio::spawn(async move { (clock::sleep(Duration::from_secs(1)).await, drop(held)) });
    let _busy = tokio::spawn(async move { other.acquire("c").await }).await.unwrap()?;
    let got = locks.with("a", async |_| locks.acquire_any(["a", "b", "c"]).await).await??;
    assert_eq!(got.name().as_str(), "b");
    let error = refusal(locks.acquire_any(["b", "c"]).wait(Duration::from_secs(9))).await;
    assert!(
        error.to_string().contains("none of the 2 names is free") && error.holder().is_some(),
        "{error}"
    );
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn bad_settings_are_refused_with_their_reason() {
    let (locks, stop) = (locks(), async |_: &_| ControlFlow::Break(()));
    let many = (0..1_001).map(|number| number.to_string());
    for (error, said) in [
        (refusal(locks.acquire("x").permits(5, 4)).await, "1 to 4 of 4 permits, not 5"),
        (refusal(locks.acquire_all(["x"]).permits(1, 0)).await, "1 to 10000 permits"),
        (refusal(locks.acquire_all([""; 0])).await, "at least one"),
        (refusal(locks.acquire_all(many)).await, "at most 1000 names"),
        (refusal(locks.acquire_all(["x", ""])).await, "empty"),
        (refusal(locks.lead("x", "n".repeat(257), stop)).await, "at most 256 bytes"),
        (refusal(locks.acquire("x").shared().lead("node", stop)).await, "alone"),
        (refusal(locks.leaders("").next()).await, "empty"),
    ] {
        assert_eq!(error.kind(), ErrorKind::Invalid);
        assert!(error.to_string().contains(said), "{error}");
    }
    assert_eq!(locks.list(None, 9).await.unwrap(), []);
}

// Proves: several-names
#[tokio::test(start_paused = true)]
async fn a_set_starts_again_if_a_name_is_lost_while_it_waits() -> Result<()> {
    let locks = locks();
    let (last, any) = (locks.acquire("b").await?, AnyLocker::from(locks.clone()));
    let set = tokio::spawn(async move { any.acquire_all(["a", "b"]).await });
    let lost = loop {
        tokio::task::yield_now().await;
        if let Some(holder) = locks.break_lock(&"a".parse()?, Break::Now).await? {
            break holder.token;
        }
    };
    clock::sleep(Duration::from_secs(60)).await;
    last.release().await?;
    let set = set.await.unwrap()?;
    assert!(set.get("a").unwrap().token().map(|token| token.get()) > lost);
    assert!(set.get("c").is_none());
    let known = set.valid_until();
    assert!(known.is_some() && set.signal().valid_until_changes(known).await > known);
    set.release().await
}

// Proves: leaders
#[tokio::test(start_paused = true)]
async fn a_candidate_stands_through_a_long_outage_until_its_locker_closes() -> Result<()> {
    let store = Memory::new();
    let (locks, outage) = (FencedLocker::new(store.clone()), store.interrupt());
    let (candidate, (sender, mut terms)) = (locks.clone(), tokio::sync::mpsc::unbounded_channel());
    let standing = tokio::spawn(async move {
        let work = async move |term: &cerrojo::FencedGuard| {
            sender.send(term.token()).unwrap();
            clock::sleep(Duration::from_secs(1)).await;
        };
        candidate.lead("x", "node", work).await
    });
    clock::sleep(Duration::from_secs(300)).await;
    drop(outage);
    assert!(terms.recv().await.unwrap() < terms.recv().await.unwrap());
    locks.close(Deadline::after(Duration::from_secs(60))).await?;
    assert_eq!(standing.await.unwrap().unwrap_err().kind(), ErrorKind::Unavailable);
    Ok(())
}

// Proves: leaders
#[tokio::test(start_paused = true)]
async fn a_resignation_counts_also_in_a_term_that_was_just_lost() -> Result<()> {
    // The locks follow Tokio's clock only after a wait.
    clock::sleep(Duration::from_secs(60)).await;
    let (locks, mut terms) = (locks(), 0);
    let work = async |term: &cerrojo::FencedGuard| {
        terms += 1;
        if terms == 1 {
            // Goes on past the end of the validity within one poll.
            let mut jump = std::pin::pin!(tokio::time::advance(term.ttl().get() * 2));
            let _ = futures_util::FutureExt::now_or_never(&mut jump);
            assert_eq!(term.valid_until(), None);
        }
        ControlFlow::Break(terms)
    };
    assert_eq!(locks.lead("x", "node", work).await?, 1);
    Ok(())
}

// Proves: leaders
#[tokio::test(start_paused = true)]
async fn dropping_a_campaign_resigns_or_withdraws() -> Result<()> {
    let locks = locks();
    let stand =
        |candidate| locks.lead("x", candidate, async |_| std::future::pending::<()>().await);
    let both = async { tokio::join!(stand("one"), stand("two")) };
    let leader = async {
        let mut leaders = locks.leaders("x");
        while leaders.next().await.unwrap().is_none() {}
    };
    tokio::select! {
        ended = both => panic!("{ended:?}"),
        () = leader => {}
    }
    // Less than the TTL.
    locks.acquire("x").wait(Duration::from_secs(1)).await?.release().await
}

// Proves: several-names
#[tokio::test(start_paused = true)]
async fn the_share_and_ttl_of_a_set_apply_to_each_name() -> Result<()> {
    let (locks, ttl) = (locks(), Duration::from_secs(7));
    let request = locks.acquire_all(["a", "b"]).shared().ttl(ttl);
    let terms = |guard: &cerrojo::FencedGuard| (guard.share(), guard.ttl().get());
    let seen: Vec<_> = request.with(async |set| set.iter().map(terms).collect()).await?;
    assert_eq!(seen, [(Share::Shared, ttl); 2]);
    assert_eq!(locks.list(None, 9).await?, []);
    Ok(())
}

// Proves: shares
#[tokio::test(start_paused = true)]
async fn an_exclusive_request_awaits_all_permits_and_keeps_them() -> Result<()> {
    let (locks, one) = (locks(), Share::permits(1, 2)?);
    let (first, second) =
        (locks.acquire("x").share(one).await?, locks.acquire("x").share(one).await?);
    let other = locks.clone();
    let writer = tokio::spawn(async move { other.acquire("x").await });
    until_queued(&locks, "x").await;
    first.release().await?;
    assert_eq!(refusal(locks.try_acquire("x").share(one)).await.kind(), ErrorKind::Contended);
    assert!(!writer.is_finished());
    second.release().await?;
    let writer = writer.await.unwrap()?;
    assert_eq!(refusal(locks.try_acquire("x").share(one)).await.kind(), ErrorKind::Contended);
    writer.release().await
}
