//! The server is killed, frozen or restarted, and the way to it is cut or slow.

use cerrojo::{
    Break, ErrorKind, FencedGuard, FencedLocker, Instant, LeaseState, OwnerId, Result, Ttl,
    backend::http::Http, clock, spi::Backend,
};
use cerrojo_testbed::Direction;
use cerrojo_tests::{
    Group, LONG, Outcome, connected, eventually, kind, lock_server::LockServer, millis, named,
    soon, test, ttl, until,
};
use futures_util::future::join_all;
use tokio::task::JoinHandle;

use crate::site::{beside, locker, port, proxy, server};

pub(crate) fn group() -> Group {
    let tests = named! { |name, proof| test(name, proof);
        self::a_killed_server_loses_no_lock_and_no_waiter,
        self::a_stopped_server_loses_no_lock_and_no_waiter,
        self::a_silent_server_is_left_for_the_next_one,
        self::the_only_server_is_frozen_and_the_holder_reads_lost_before_anyone_enters,
        self::a_lost_answer_finds_the_same_grant_through_another_server,
        self::a_late_answer_counts_from_its_request,
        self::a_late_acquire_that_is_given_up_frees_nothing,
        self::a_late_release_leaves_a_lease_that_was_renewed_since,
        self::a_release_whose_copy_is_answered_first_succeeds,
        self::a_release_with_an_unanswered_request_in_an_earlier_try_is_in_doubt,
        self::a_release_by_owner_id_whose_read_is_unanswered_is_not_in_doubt,
        self::giving_back_does_not_wait_for_a_silent_server,
        self::only_some_of_many_late_calls_get_copies,
        self::a_break_frees_only_a_lease_that_it_knows_to_be_broken,
        self::a_late_break_leaves_the_next_holder_alone,
        self::a_server_on_another_store_is_a_loss,
    };
    Group::waiting("faults", tests)
}

fn both(first: &LockServer, second: &LockServer) -> String {
    format!("{},{}", first.url(), second.address())
}

/// Returns once the store has the waiter.
async fn waiter(locks: FencedLocker) -> Outcome<JoinHandle<Result<FencedGuard>>> {
    let asking = locks.clone();
    let waiter = tokio::spawn(async move { asking.acquire("job").wait(LONG * 3).await });
    until("it waits", async || Ok(!locks.waiters("job").await?.is_empty())).await?;
    Ok(waiter)
}

/// The guard is renewed again, and the waiter enters only after its release.
async fn goes_on(guard: FencedGuard, waiter: JoinHandle<Result<FencedGuard>>) -> Outcome {
    let (renewals, token) = (guard.renewals(), guard.token());
    eventually("renewed", || Ok(guard.renewals() > renewals)).await?;
    assert!(guard.state() != LeaseState::Lost && !waiter.is_finished());
    // An unknown outcome is retried in the background.
    assert_ne!(kind(guard.release().await), Some(ErrorKind::Lost));
    assert!(soon("the waiter enters", waiter).await???.token() > token);
    Ok(())
}

// Proves: unknown-outcome
async fn a_killed_server_loses_no_lock_and_no_waiter() -> Outcome {
    let mut server = server(&[])?;
    let guard = locker(server.url()).await?.acquire("job").ttl(ttl(24_000)).await?;
    let waiter = waiter(locker(server.url()).await?).await?;
    server.restart()?;
    goes_on(guard, waiter).await
}

async fn a_stopped_server_loses_no_lock_and_no_waiter() -> Outcome {
    let mut first = server(&[])?;
    let second = beside(&first)?;
    let guard = locker(&both(&first, &second)).await?.acquire("job").ttl(ttl(24_000)).await?;
    let waiter = waiter(locker(&both(&first, &second)).await?).await?;
    assert!(first.terminate()?.success());
    goes_on(guard, waiter).await
}

/// A frozen process may hold the write lock of `local:`, and so stop the other server too. A silent proxy cannot.
async fn a_silent_server_is_left_for_the_next_one() -> Outcome {
    let first = server(&[])?;
    let (second, proxy) = (beside(&first)?, proxy(&first)?);
    let url = format!("http://{},{}", proxy.address(), second.address());
    let guard = locker(&url).await?.acquire("job").ttl(ttl(24_000)).await?;
    let waiter = waiter(locker(second.url()).await?).await?;
    proxy.hold(Direction::ToServer)?;
    proxy.hold(Direction::ToClient)?;
    goes_on(guard, waiter).await
}

// Proves: loss-on-time
async fn the_only_server_is_frozen_and_the_holder_reads_lost_before_anyone_enters() -> Outcome {
    let server = server(&[])?;
    let guard = locker(server.url()).await?.acquire("job").ttl(ttl(3_000)).await?;
    server.stop()?;
    soon("lost", guard.lost()).await?;
    server.cont()?;
    let next = locker(server.url()).await?.acquire("job").wait(LONG).await?;
    assert!(next.token() > guard.token());
    assert_eq!(kind(guard.release().await), Some(ErrorKind::Lost));
    let holder = locker(server.url()).await?.holder("job").await?;
    assert_eq!(holder.and_then(|holder| holder.token), Some(next.token().get()));
    Ok(())
}

// Proves: unknown-outcome
async fn a_lost_answer_finds_the_same_grant_through_another_server() -> Outcome {
    let first = server(&[])?;
    let (second, proxy) = (beside(&first)?, proxy(&first)?);
    let locks = locker(&format!("http://{}", proxy.address())).await?;
    let direct = locker(second.url()).await?;
    proxy.swallow(Direction::ToClient)?;
    let asked = tokio::spawn(async move { locks.acquire("job").ttl(ttl(600_000)).await });
    until("granted", async || Ok(direct.holder("job").await?.is_some())).await?;
    let granted = direct.holder("job").await?.and_then(|holder| holder.token);
    proxy.lead_to(port(&second)?)?;
    proxy.reset()?;
    proxy.heal()?;
    assert_eq!(Some(soon("the retry", asked).await???.token().get()), granted);
    Ok(())
}

// Proves: loss-on-time
async fn a_late_answer_counts_from_its_request() -> Outcome {
    let server = server(&[])?;
    let (proxy, direct) = (proxy(&server)?, locker(server.url()).await?);
    let locks = locker(&format!("http://{}?call_limit_ms=60000", proxy.address())).await?;
    proxy.hold(Direction::ToClient)?;
    let asked = tokio::spawn(async move { locks.acquire("job").ttl(ttl(60_000)).await });
    until("granted", async || Ok(direct.holder("job").await?.is_some())).await?;
    let granted_by = Instant::now();
    // The delay is the fault.
    clock::sleep(millis(2_000)).await;
    proxy.heal()?;
    let guard = soon("the answer", asked).await???;
    let valid_until = guard.valid_until().ok_or("lost")?;
    assert!(valid_until <= granted_by + millis(60_000) || guard.renewals() > 0);
    Ok(())
}

/// The first request reaches the server after its retry was granted, and its connection is closed by then.
// Proves: unknown-outcome
async fn a_late_acquire_that_is_given_up_frees_nothing() -> Outcome {
    let server = server(&[])?;
    let (proxy, direct) = (proxy(&server)?, locker(server.url()).await?);
    let url = format!("http://{},{}?call_limit_ms=2000", proxy.address(), server.address());
    let locks = locker(&url).await?;
    proxy.hold(Direction::ToServer)?;
    let guard = locks.acquire("job").ttl(ttl(600_000)).await?;
    proxy.heal()?;
    until("the late request has ended", async || Ok(proxy.counts()?.connections_open == 0)).await?;
    assert_eq!(kind(direct.acquire("job").wait(millis(500)).await), Some(ErrorKind::Contended));
    assert_eq!(direct.holder("job").await?.and_then(|it| it.token), Some(guard.token().get()));
    Ok(())
}

// Proves: unknown-outcome
async fn a_late_release_leaves_a_lease_that_was_renewed_since() -> Outcome {
    let server = server(&[])?;
    let (proxy, direct) = (proxy(&server)?, locker(server.url()).await?);
    let locks = locker(&format!("http://{}?call_limit_ms=60000", proxy.address())).await?;
    let guard = locks.acquire("job").ttl(ttl(600_000)).await?;
    let (name, owner, sent) =
        (guard.name().clone(), guard.owner(), proxy.counts()?.to_server.arrived);
    proxy.hold(Direction::ToServer)?;
    proxy.hold(Direction::ToClient)?;
    let releasing = tokio::spawn(guard.release());
    eventually("it is on its way", || Ok(proxy.counts()?.to_server.arrived > sent)).await?;
    direct.renew(&name, owner, ttl(600_000)).await?;
    proxy.flow(Direction::ToServer)?;
    eventually("it has arrived", || Ok(server.log().contains(r#""request":"release""#))).await?;
    assert!(direct.holder("job").await?.is_some());
    // A client that hears of the renewal still means to release.
    proxy.heal()?;
    soon("the release", releasing).await???;
    assert!(direct.holder("job").await?.is_none());
    Ok(())
}

// Proves: unknown-outcome
async fn a_release_whose_copy_is_answered_first_succeeds() -> Outcome {
    let server = server(&[])?;
    let proxy = proxy(&server)?;
    let url = format!("http://{},{}?call_limit_ms=12000", proxy.address(), server.address());
    let guard = locker(&url).await?.acquire("job").ttl(ttl(600_000)).await?;
    proxy.hold(Direction::ToClient)?;
    let released = tokio::spawn(guard.release());
    eventually("the copy is refused", || Ok(server.log().contains("lost"))).await?;
    proxy.heal()?;
    Ok(soon("the release", released).await???)
}

/// On etcd, the unanswered request may itself have changed the version, and then freed the lock.
// Proves: unknown-outcome
async fn a_release_with_an_unanswered_request_in_an_earlier_try_is_in_doubt() -> Outcome {
    let error = overtaken_release(|_, guard| guard.release()).await?;
    assert_eq!(error, Some(ErrorKind::Indeterminate));
    Ok(())
}

async fn a_release_by_owner_id_whose_read_is_unanswered_is_not_in_doubt() -> Outcome {
    let error = overtaken_release(|locks, guard| async move {
        locks.release(guard.name(), guard.owner()).await
    });
    assert_eq!(error.await?, Some(ErrorKind::Lost));
    Ok(())
}

/// The first request gets no answer. Its copy hears of another version, and the second try that the lock is gone.
async fn overtaken_release<F: Future<Output = Result<()>> + Send + 'static>(
    release: impl FnOnce(FencedLocker, FencedGuard) -> F,
) -> Outcome<Option<ErrorKind>> {
    let server = server(&[])?;
    let (silent, slow, direct) = (proxy(&server)?, proxy(&server)?, locker(server.url()).await?);
    let url = format!("http://{},{}?call_limit_ms=12000", silent.address(), slow.address());
    let locks = locker(&url).await?;
    let guard = locks.acquire("job").ttl(ttl(600_000)).await?;
    let (name, owner) = (guard.name().clone(), guard.owner());
    direct.renew(&name, owner, ttl(600_000)).await?;
    silent.hold(Direction::ToServer)?;
    slow.hold(Direction::ToClient)?;
    let released = tokio::spawn(release(locks, guard));
    eventually("the copy has arrived", || Ok(server.log().contains("changed"))).await?;
    direct.release(&name, owner).await?;
    slow.heal()?;
    Ok(kind(soon("the release", released).await??))
}

async fn giving_back_does_not_wait_for_a_silent_server() -> Outcome {
    let server = server(&[])?;
    let silent = proxy(&server)?;
    let url = format!("http://{},{}", silent.address(), server.address());
    let http = connected(|| Http::connect(&url)).await?;
    silent.hold(Direction::ToServer)?;
    let given_back = http.give_back(&"job".parse()?, OwnerId::random()).await;
    // If the call waited for the first request, its result would be `Indeterminate`.
    assert_eq!(kind(given_back), Some(ErrorKind::Lost));
    Ok(())
}

/// To its client, an overloaded server is one whose answers do not come.
// Proves: bounded-cost
async fn only_some_of_many_late_calls_get_copies() -> Outcome {
    const CALLS: usize = 400;
    let server = server(&[])?;
    let (proxy, name) = (proxy(&server)?, "job".parse()?);
    let url = format!("http://{}", proxy.address());
    let http = connected(|| Http::connect(&url)).await?;
    proxy.hold(Direction::ToClient)?;
    let calls = (0..CALLS).map(|_| http.renew(&name, OwnerId::random(), Ttl::default()));
    for answer in join_all(calls).await {
        assert_eq!(kind(answer), Some(ErrorKind::Indeterminate));
    }
    let requests = server.log().matches(r#""request":"renew""#).count();
    assert!((1..CALLS * 3).contains(&requests), "{requests}");
    Ok(())
}

/// A request that has no answer may be late, and the holder may have renewed by then.
// Proves: unknown-outcome
async fn a_break_frees_only_a_lease_that_it_knows_to_be_broken() -> Outcome {
    let server = server(&[])?;
    let (proxy, direct) = (proxy(&server)?, locker(server.url()).await?);
    let locks = locker(&format!("http://{}", proxy.address())).await?;
    let guard = direct.acquire("job").ttl(ttl(600_000)).await?;
    let holder = guard.owner().short();
    proxy.hold(Direction::ToClient)?;
    let broken = locks.break_holder(guard.name(), &holder, Break::Now).await;
    assert_eq!(kind(broken), Some(ErrorKind::Indeterminate));
    eventually("it has arrived", || Ok(server.log().contains("break"))).await?;
    assert!(direct.holder("job").await?.is_some_and(|it| it.broken));
    proxy.heal()?;
    assert!(locks.break_holder(guard.name(), &holder, Break::Now).await?.is_some());
    assert!(direct.holder("job").await?.is_none());
    Ok(())
}

/// What the store sends after it has seen a holder, when that holder has gone.
async fn a_late_break_leaves_the_next_holder_alone() -> Outcome {
    let server = server(&[])?;
    let locks = locker(server.url()).await?;
    let first = locks.acquire("job").await?;
    let body = format!(r#"{{"name": "job", "now": true, "holder": "{}"}}"#, first.owner().short());
    first.release().await?;
    let next = locks.acquire("job").ttl(ttl(600_000)).await?;
    let mut curl = tokio::process::Command::new("curl");
    let answer =
        curl.args(["-s", "-d", &body, &format!("{}/v1/break", server.url())]).output().await?;
    assert!(String::from_utf8(answer.stdout)?.contains(r#""kind":"contended""#));
    Ok(next.release().await?)
}

async fn a_server_on_another_store_is_a_loss() -> Outcome {
    let (first, other) = (server(&[])?, server(&[])?);
    let proxy = proxy(&first)?;
    let locks = locker(&format!("http://{}", proxy.address())).await?;
    let guard = locks.acquire("job").ttl(ttl(6_000)).await?;
    proxy.lead_to(port(&other)?)?;
    proxy.reset()?;
    soon("lost", guard.lost()).await?;
    assert_ne!(
        locks.acquire("job").wait(LONG).await.map(|it| it.store_id()).ok(),
        Some(guard.store_id())
    );
    Ok(())
}
