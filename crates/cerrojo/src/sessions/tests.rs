//! Sessions by a scripted store, on paused time.

mod moves;
mod places;
mod script;
mod waiting;

use std::{sync::Arc, time::Duration};

use tokio::task::JoinSet;

use self::script::{CALL_LIMIT, Script, TRIP};
use super::{SESSIONS_MAX, Sessions, Sharing};
use crate::{
    ErrorKind, LockName, Locker, OwnerId, Result, Ttl,
    clock::{self, Instant},
    spi::{Acquired, Backend, Lease, Request, Wait},
};

type Leased = super::SessionLease<Script>;

fn secs(secs: u64) -> Ttl {
    Ttl::secs(secs).unwrap()
}

fn name(name: &str) -> LockName {
    name.parse().unwrap()
}

fn shared(script: &Script) -> Sessions<Script> {
    Sessions::new(script.clone(), Sharing::PerTtl)
}

async fn ask(locks: &Sessions<Script>, request: &Request) -> Result<Option<Leased>> {
    match locks.acquire(request).await? {
        Acquired::Granted(lease) => Ok(Some(lease)),
        Acquired::Refused(_) => Ok(None),
    }
}

async fn granted(locks: &Sessions<Script>, lock: &str, ttl: Ttl) -> Leased {
    ask(locks, &Request::new(name(lock), ttl)).await.unwrap().unwrap()
}

/// A request for `a` that was granted, without an answer that says so.
async fn lost(script: &Script, locks: &Sessions<Script>, ttl: Ttl) -> Request {
    let request = Request::new(name("a"), ttl);
    script.lose_one_answer();
    ask(locks, &request).await.unwrap_err();
    request
}

/// Lets the other tasks run while exactly this much time passes.
async fn pass(length: Duration) {
    clock::sleep(length).await;
}

#[tokio::test(start_paused = true)]
async fn locks_share_one_session_for_each_ttl_that_is_granted() {
    let script = Script::default();
    let locks = shared(&script);
    let mut held = Vec::new();
    // The store grants nothing below two seconds.
    for (lock, ttl) in [("a", secs(1)), ("b", secs(2)), ("c", secs(30)), ("d", Ttl::MIN)] {
        held.push(granted(&locks, lock, ttl).await);
    }
    let ttls: Vec<_> = held.iter().map(Lease::ttl).collect();
    assert_eq!(ttls, [secs(2), secs(2), secs(30), secs(2)]);
    pass(Duration::from_millis(1)).await;
    assert_eq!(script.open_sessions(), 2);
}

/// A grant needs a heartbeat of the last twentieth of the TTL. The last one may get too old while the entry is written.
#[tokio::test(start_paused = true)]
async fn an_acquire_takes_one_round_trip_whatever_the_age_of_the_last_heartbeat() {
    for pause in (0..1_100).map(Duration::from_millis) {
        let locks = shared(&Script::default());
        let _other = granted(&locks, "other", secs(20)).await;
        pass(pause).await;
        tokio::select! {
            biased;
            _held = granted(&locks, "a", secs(20)) => {}
            () = pass(TRIP) => panic!("a second round trip after {pause:?}"),
        }
    }
}

/// A lease whose swap has sent a heartbeat that failed in this way, from when it counted before, and the swap's result.
async fn swapped_without_a_heartbeat(script: &Script, kind: ErrorKind) -> (Leased, Instant, bool) {
    let mut lease = granted(&shared(script), "a", secs(20)).await;
    let before = lease.counted_from();
    pass(Duration::from_secs(5)).await;
    script.fail_heartbeats(kind);
    let is_swapped = lease.swap(&Request::new(name("a"), secs(20))).await.unwrap();
    (lease, before, is_swapped)
}

#[tokio::test(start_paused = true)]
async fn a_swap_whose_heartbeat_is_lost_counts_from_the_heartbeat_before() {
    let script = Script::default();
    let (lease, before, is_swapped) =
        swapped_without_a_heartbeat(&script, ErrorKind::Indeterminate).await;
    assert_eq!((is_swapped, lease.counted_from(), script.entries("a")), (true, before, 1));
}

#[tokio::test(start_paused = true)]
async fn a_swap_whose_heartbeat_finds_the_session_ended_grants_nothing() {
    let script = Script::default();
    let (_, _, is_swapped) = swapped_without_a_heartbeat(&script, ErrorKind::Lost).await;
    assert!(!is_swapped);
}

#[tokio::test(start_paused = true)]
async fn all_wait_for_one_session_to_open_and_get_the_same_error() {
    let script = Script::default();
    let locks = shared(&script);
    script.fail(true);
    let mut tasks = JoinSet::new();
    for lock in 0..50 {
        let locks = locks.clone();
        tasks.spawn(async move {
            ask(&locks, &Request::new(name(&format!("job/{lock}")), secs(30))).await.map(drop)
        });
    }
    while let Some(answer) = tasks.join_next().await {
        assert_eq!(answer.unwrap().unwrap_err().kind(), ErrorKind::Unavailable);
    }
    assert_eq!(script.opened(), 1);
    script.fail(false);
    granted(&locks, "a", secs(30)).await;
    assert_eq!(script.opened(), 2);
}

#[tokio::test(start_paused = true)]
async fn with_as_many_sessions_as_there_may_be_the_next_longer_ttl_serves() {
    let script = Script::default();
    let locks = shared(&script);
    let mut held = Vec::new();
    for number in 1..=SESSIONS_MAX as u64 {
        held.push(granted(&locks, &format!("job/{number}"), secs(number * 10)).await);
    }
    assert_eq!(granted(&locks, "between", secs(35)).await.ttl(), secs(40));
    assert_eq!(granted(&locks, "above", secs(3_600)).await.ttl(), secs(160));
    assert_eq!(script.open_sessions(), SESSIONS_MAX);
}

/// Holds `count` locks, each with another TTL from `from` seconds on.
async fn with_other_ttls(locks: &Sessions<Script>, from: u64, count: usize) -> Vec<Leased> {
    let mut held = Vec::new();
    for ttl in (from..).take(count) {
        held.push(granted(locks, &format!("job/{ttl}"), secs(ttl)).await);
    }
    held
}

#[tokio::test(start_paused = true)]
async fn an_unused_session_makes_room_for_another_ttl() {
    let script = Script::default();
    let locks = shared(&script);
    let mut held = with_other_ttls(&locks, 3_600, SESSIONS_MAX).await;
    held.pop().unwrap().release().await.unwrap();
    let short = granted(&locks, "short", secs(5)).await;
    assert_eq!(short.ttl(), secs(5));
    pass(Duration::from_millis(1)).await;
    assert_eq!(script.open_sessions(), SESSIONS_MAX);
}

#[tokio::test(start_paused = true)]
async fn a_waiter_of_a_lock_server_gets_a_short_session_beside_a_full_pool() {
    let script = Script::default();
    let locks = shared(&script);
    let _held = with_other_ttls(&locks, 3_600, SESSIONS_MAX).await;
    let request = Request::new(name("job/3600"), secs(3_600)).with_wait(Wait::Forever).delegated();
    let waiter = tokio::spawn(async move { locks.acquire(&request).await.map(drop) });
    pass(Duration::from_secs(1)).await;
    assert_eq!(script.open_sessions(), SESSIONS_MAX + 1);
    assert!(!waiter.is_finished());
}

#[tokio::test(start_paused = true)]
async fn a_lock_may_have_a_session_of_its_own_which_goes_with_it() {
    let script = Script::default();
    let locks = Sessions::new(script.clone(), Sharing::PerLock);
    let (mut one, other) =
        (granted(&locks, "a", secs(9)).await, granted(&locks, "b", secs(9)).await);
    assert_eq!(script.open_sessions(), 2);
    one.release().await.unwrap();
    drop(one);
    pass(Duration::from_millis(1)).await;
    assert_eq!(script.open_sessions(), 1);
    drop(other);
}

#[tokio::test(start_paused = true)]
async fn a_session_without_a_heartbeat_is_closed_after_its_ttl() {
    let script = Script::default();
    let locks = shared(&script);
    let mut silent = granted(&locks, "a", secs(10)).await;
    pass(Duration::from_secs(9)).await;
    assert_eq!(script.open_sessions(), 1);
    clock::within(Duration::from_millis(1_500), silent.ended()).await.unwrap();
    assert_eq!(script.open_sessions(), 0);
    assert_eq!(silent.renew().await.unwrap_err().kind(), ErrorKind::Lost);
    granted(&locks, "a", secs(10)).await;
}

#[tokio::test(start_paused = true)]
async fn renewals_share_heartbeats() {
    let script = Script::default();
    let locks = shared(&script);
    let mut held = Vec::new();
    for lock in 0..100 {
        held.push(granted(&locks, &format!("job/{lock}"), secs(30)).await);
    }
    for _ in 0..10 {
        pass(Duration::from_secs(10)).await;
        for lease in &mut held {
            lease.renew().await.unwrap();
        }
    }
    assert!(script.beats() <= 10, "{} heartbeats", script.beats());
}

#[tokio::test(start_paused = true)]
async fn a_store_that_hangs_delays_many_no_longer_than_one() {
    let script = Script::default();
    let locks = shared(&script);
    let _kept = granted(&locks, "kept", secs(60)).await;
    pass(Duration::from_secs(5)).await;
    script.hang();
    let start = Instant::now();
    let mut tasks = JoinSet::new();
    for lock in 0..50 {
        let (locks, request) =
            (locks.clone(), Request::new(name(&format!("job/{lock}")), secs(60)));
        tasks.spawn(async move { ask(&locks, &request).await.map(drop) });
    }
    while let Some(answer) = tasks.join_next().await {
        answer.unwrap().unwrap_err();
    }
    let took = Instant::now().since(start);
    assert!(took <= CALL_LIMIT * 2, "{took:?}");
}

#[tokio::test(start_paused = true)]
async fn a_lease_that_is_dropped_ends_with_its_ttl_though_others_keep_the_session() {
    let script = Script::default();
    let locks = shared(&script);
    let (mut kept, dropped) =
        (granted(&locks, "kept", secs(30)).await, granted(&locks, "dropped", secs(30)).await);
    drop(dropped);
    for _ in 0..2 {
        pass(Duration::from_secs(10)).await;
        kept.renew().await.unwrap();
    }
    assert!(script.has("dropped"), "given back while somebody may act on it");
    pass(Duration::from_secs(11)).await;
    assert!(!script.has("dropped") && script.has("kept"));
}

#[tokio::test(start_paused = true)]
async fn a_failed_removal_is_retried() {
    let script = Script::default();
    let (locks, other) = (shared(&script), shared(&script));
    let mut held = granted(&other, "a", secs(300)).await;
    let request = Request::new(name("a"), secs(300)).with_wait(Duration::from_secs(5));
    let waiting = tokio::spawn({
        let (locks, request) = (locks.clone(), request.clone());
        async move { ask(&locks, &request).await }
    });
    pass(Duration::from_secs(1)).await;
    script.fail(true);
    let answer = waiting.await.unwrap();
    assert_eq!(answer.unwrap_err().kind(), ErrorKind::Unavailable);
    locks.give_back(&name("a"), request.owner()).await.unwrap_err();
    assert_eq!(script.entries("a"), 2);
    script.fail(false);
    pass(Duration::from_secs(2)).await;
    assert_eq!(script.entries("a"), 1);
    held.release().await.unwrap();
}

// Proves: progress
#[tokio::test(start_paused = true)]
async fn a_waiter_whose_session_has_ended_queues_anew() {
    let script = Script::default();
    let (locks, other) = (shared(&script), shared(&script));
    let mut held = granted(&other, "a", secs(300)).await;
    let waiting = tokio::spawn(async move {
        ask(&locks, &Request::new(name("a"), secs(20)).with_wait(Wait::Forever)).await
    });
    pass(Duration::from_secs(1)).await;
    script.end_sessions_of(secs(20));
    pass(Duration::from_secs(1)).await;
    assert_eq!(script.entries("a"), 2);
    held.release().await.unwrap();
    assert!(waiting.await.unwrap().unwrap().is_some());
}

/// Long enough that the session needs the waiter's heartbeats. No notification comes.
#[tokio::test(start_paused = true)]
async fn a_waiter_keeps_its_session_and_looks_by_itself() {
    let script = Script::default();
    let (locks, other) = (shared(&script), Sessions::new(script.clone(), Sharing::PerLock));
    let mut held = granted(&other, "a", secs(10)).await;
    let waiting = tokio::spawn(async move {
        ask(&locks, &Request::new(name("a"), secs(5)).with_wait(Wait::Forever)).await
    });
    for _ in 0..20 {
        pass(Duration::from_secs(3)).await;
        held.renew().await.unwrap();
    }
    assert!(!waiting.is_finished());
    script.be_silent();
    held.release().await.unwrap();
    let lease = clock::within(Duration::from_secs(30), waiting).await.unwrap();
    assert!(lease.unwrap().unwrap().is_some());
}

#[tokio::test(start_paused = true)]
async fn an_entry_whose_answer_was_lost_is_found_in_its_session() {
    let script = Script::default();
    let locks = shared(&script);
    granted(&locks, "other", secs(30)).await;
    let request = lost(&script, &locks, secs(30)).await;
    let mut lease = ask(&locks, &request).await.unwrap().unwrap();
    assert_eq!(script.entries("a"), 1);
    lease.release().await.unwrap();
    let again = lost(&script, &locks, secs(30)).await;
    locks.give_back(&name("a"), again.owner()).await.unwrap();
    assert_eq!(script.entries("a"), 0);
}

/// The process may exit after the give-back, before the session's clean-up tries again.
#[tokio::test(start_paused = true)]
async fn a_give_back_whose_session_fails_at_once_tries_beside_it() {
    let script = Script::default();
    let locks = shared(&script);
    let _kept = granted(&locks, "kept", secs(30)).await;
    let lost = lost(&script, &locks, secs(30)).await;
    script.fail_in_sessions_of(secs(30));
    let unknown = locks.give_back(&name("a"), lost.owner()).await.unwrap_err();
    assert_eq!((unknown.kind(), script.entries("a")), (ErrorKind::Unavailable, 0));
}

/// A failed acquire waits for its give-back.
#[tokio::test(start_paused = true)]
async fn the_two_tries_of_a_give_back_hang_side_by_side() {
    let script = Script::default();
    let locks = shared(&script);
    let lost = lost(&script, &locks, secs(30)).await;
    script.hang();
    let limit = script::CALL_LIMIT * 3 / 2;
    let given = clock::within(limit, locks.give_back(&name("a"), lost.owner())).await;
    assert_eq!(given.unwrap().unwrap_err().kind(), ErrorKind::Indeterminate);
}

#[tokio::test(start_paused = true)]
async fn a_released_entry_is_not_removed_again() {
    let script = Script::default();
    let locks = shared(&script);
    let mut kept = [granted(&locks, "kept", secs(30)).await];
    let lost = lost(&script, &locks, secs(30)).await;
    locks.give_back(&name("a"), lost.owner()).await.unwrap();
    pass_with(&mut kept, Duration::from_secs(60)).await;
    assert_eq!(script.withdrawals(), 1);
}

#[tokio::test(start_paused = true)]
async fn an_owner_that_asks_again_and_goes_leaves_nothing() {
    let script = Script::default();
    let locks = shared(&script);
    let mut kept = [granted(&locks, "kept", secs(30)).await];
    let lost = lost(&script, &locks, secs(30)).await;
    clock::within(Duration::ZERO, ask(&locks, &lost)).await.unwrap_err();
    pass_with(&mut kept, Duration::from_secs(60)).await;
    assert_eq!(script.entries("a"), 0);
}

/// A release has a time limit, and its runtime may end while others still use the session.
#[tokio::test(start_paused = true)]
async fn a_cancelled_removal_is_finished() {
    let script = Script::default();
    let (locks, other) = (shared(&script), shared(&script));
    let _kept = granted(&locks, "kept", secs(300)).await;
    let lost = lost(&script, &locks, secs(300)).await;
    clock::within(Duration::ZERO, locks.give_back(&name("a"), lost.owner())).await.unwrap_err();
    pass(Duration::from_secs(1)).await;
    assert_eq!(script.entries("a"), 0);

    let _held = granted(&other, "a", secs(300)).await;
    let waits = Request::new(name("a"), secs(300)).with_wait(Wait::Forever);
    clock::within(Duration::from_secs(1), ask(&locks, &waits)).await.unwrap_err();
    pass(Duration::from_secs(1)).await;
    assert_eq!(script.entries("a"), 1);
}

/// The last heartbeat may be in flight when the session is closed.
#[tokio::test(start_paused = true)]
async fn a_session_that_is_closed_is_lost_before_others_can_enter() {
    let script = Script::default();
    let locks = shared(&script);
    let mut held = granted(&locks, "a", secs(10)).await;
    while script.has("a") {
        pass(Duration::from_millis(1)).await;
    }
    clock::within(Duration::ZERO, held.ended()).await.unwrap();
}

/// A detached lock whose process has gone.
async fn detached(locks: &Sessions<Script>, lock: &str) -> OwnerId {
    let mut lease = granted(locks, lock, secs(300)).await;
    lease.detach().await.unwrap();
    lease.owner()
}

async fn pass_with(kept: &mut [Leased], length: Duration) {
    for _ in 0..length.as_secs() / 5 {
        pass(Duration::from_secs(5)).await;
        for lease in &mut *kept {
            lease.renew().await.unwrap();
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_lock_that_was_resumed_at_the_second_try_is_kept() {
    let script = Script::default();
    let locks = shared(&script);
    let mut kept = [granted(&locks, "kept", secs(300)).await];
    let owner = detached(&locks, "a").await;
    script.lose_one_answer();
    locks.resume(&name("a"), owner, secs(300)).await.unwrap_err();
    pass_with(&mut kept, Duration::from_secs(200)).await;
    let mut lease = [locks.resume(&name("a"), owner, secs(300)).await.unwrap()];
    pass_with(&mut kept, Duration::from_secs(290)).await;
    pass_with(&mut lease, Duration::from_secs(600)).await;
}

#[tokio::test(start_paused = true)]
async fn a_lock_is_resumed_though_the_session_for_it_had_ended() {
    let script = Script::default();
    let locks = shared(&script);
    let _kept = granted(&locks, "kept", secs(30)).await;
    let owner = detached(&locks, "a").await;
    script.be_silent();
    script.end_sessions_of(secs(30));
    locks.resume(&name("a"), owner, secs(30)).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_detached_lock_moves_and_ends_by_itself() {
    let script = Script::default();
    let locks = shared(&script);
    let mut lease = granted(&locks, "a", secs(30)).await;
    let (owner, token) = (lease.owner(), lease.grant().number);
    lease.detach().await.unwrap();
    drop(lease);
    drop(locks);
    pass(Duration::from_secs(10)).await;
    assert!(script.has("a"));
    let locks = shared(&script);
    let mut lease = locks.resume(&name("a"), owner, secs(10)).await.unwrap();
    assert_eq!((lease.grant().number, lease.ttl()), (token, secs(10)));
    lease.release().await.unwrap();
    assert_eq!(
        locks.resume(&name("a"), owner, secs(10)).await.unwrap_err().kind(),
        ErrorKind::Lost
    );
}

#[tokio::test(start_paused = true)]
async fn a_lock_can_be_released_after_an_unanswered_detach() {
    let script = Script::default();
    let mut lease = granted(&shared(&script), "a", secs(3_600)).await;
    script.lose_one_answer();
    lease.detach().await.unwrap_err();
    lease.release().await.unwrap();
    assert!(!script.has("a"));
}

/// As `cerrojo renew` does, while a script works under the lock.
#[tokio::test(start_paused = true)]
async fn a_lock_whose_owner_is_at_work_stands_though_renewing_it_failed() {
    let script = Script::default();
    let locks = shared(&script);
    let owner = detached(&locks, "a").await;
    let guard = Locker::new(locks).resume(&name("a"), owner, secs(300)).await.unwrap();
    script.fail(true);
    guard.detach().await.unwrap_err();
    script.fail(false);
    pass(Duration::from_secs(250)).await;
    assert!(script.has("a"));
    pass(Duration::from_secs(51)).await;
    assert!(!script.has("a"));
}

#[test]
fn a_runtime_that_ends_takes_its_sessions_along() {
    let script = Script::default();
    let locks = Arc::new(shared(&script));
    let runtime = || tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let mut lease = runtime().block_on(granted(&locks, "a", secs(30)));
    runtime().block_on(async {
        clock::within(Duration::from_secs(5), lease.ended()).await.unwrap();
        granted(&locks, "b", secs(30)).await;
    });
    assert_eq!(script.opened(), 2);
}
