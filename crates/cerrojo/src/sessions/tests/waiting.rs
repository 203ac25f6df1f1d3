//! Waiters and their sessions.

use std::time::Duration;

use tokio::task::JoinSet;

use super::{Script, ask, granted, name, pass, script::CALL_LIMIT, secs, shared};
use crate::{
    ErrorKind,
    clock::{self, Instant},
    sessions::{Sessions, WEIGHT_MAX},
    spi::{Backend, Lease, Request, Wait},
};

#[tokio::test(start_paused = true)]
async fn a_waiter_has_a_short_session_and_a_holder_one_with_its_ttl() {
    let script = Script::default();
    let (locks, others) = (shared(&script), shared(&script));
    let mut held = granted(&others, "a", secs(300)).await;
    let waits = Request::new(name("a"), secs(300)).with_wait(Wait::Forever);
    let waiting = tokio::spawn(async move { ask(&locks, &waits).await });
    pass(Duration::from_secs(30)).await;
    assert_eq!(script.session_ttls_of("a"), [secs(300), secs(6)]);
    held.release().await.unwrap();
    let lease = waiting.await.unwrap().unwrap().unwrap();
    assert_eq!((lease.ttl(), script.session_ttls_of("a")), (secs(300), vec![secs(300)]));
}

#[tokio::test(start_paused = true)]
async fn a_waiter_needs_no_move_to_be_in_a_short_session_and_a_free_lock_needs_no_short_one() {
    let script = Script::default();
    script.try_without_entry();
    script.refuse_moves();
    let (locks, others) = (shared(&script), shared(&script));
    let waits = || Request::new(name("a"), secs(300)).with_wait(Wait::Forever);
    let _held = ask(&others, &waits()).await.unwrap().unwrap();
    assert_eq!((script.session_ttls_of("a"), script.opened()), (vec![secs(300)], 1));
    let waiting = tokio::spawn(async move { ask(&locks, &waits()).await });
    pass(Duration::from_millis(50)).await;
    assert_eq!(script.session_ttls_of("a"), [secs(300), secs(6)]);
    waiting.abort();
}

#[tokio::test(start_paused = true)]
async fn a_waiter_that_asks_again_keeps_its_place_where_it_has_not_moved() {
    let script = Script::default();
    let mut held = granted(&shared(&script), "a", secs(300)).await;
    let wait = |locks, request: &Request| {
        let request = request.clone().with_wait(Wait::Forever);
        tokio::spawn(async move { ask(&locks, &request).await })
    };
    // When its session ends, all waiters check their position.
    let other = granted(&shared(&script), "other", secs(100)).await;
    let (locks, waits) = (shared(&script), Request::new(name("a"), secs(5)));
    let first = wait(locks.clone(), &waits);
    pass(Duration::from_millis(20)).await;
    let second = wait(shared(&script), &Request::new(name("a"), secs(300)));
    pass(Duration::from_secs(1)).await;
    script.fail(true);
    script.end_sessions_of(other.ttl());
    first.await.unwrap().unwrap_err();
    script.fail(false);
    let first = wait(locks, &waits);
    pass(Duration::from_millis(20)).await;
    held.release().await.unwrap();
    assert!(first.await.unwrap().unwrap().is_some());
    assert!(!second.is_finished());
}

#[tokio::test(start_paused = true)]
async fn a_removal_that_comes_late_leaves_a_later_grant_of_its_owner_alone() {
    let script = Script::default();
    let mut held = granted(&shared(&script), "a", secs(300)).await;
    let (locks, request) = (shared(&script), Request::new(name("a"), secs(5)));
    script.fail_from_a_delayed_removal_on();
    ask(&locks, &request.clone().with_wait(Duration::from_secs(1))).await.unwrap_err();
    ask(&locks, &request).await.unwrap_err();
    script.fail(false);
    held.release().await.unwrap();
    let _lease = ask(&locks, &request).await.unwrap().unwrap();
    script.deliver_removal();
    assert!(script.has("a"));
}

/// The store fails just after the first waiter has moved to the session with its own TTL.
#[tokio::test(start_paused = true)]
async fn a_waiter_that_asks_again_never_waits_behind_itself() {
    let script = Script::default();
    let (locks, others) = (shared(&script), shared(&script));
    let mut held = granted(&others, "a", secs(300)).await;
    let waits = Request::new(name("a"), secs(20)).with_wait(Wait::Forever);
    let waiting = tokio::spawn({
        let (locks, waits) = (locks.clone(), waits.clone());
        async move { ask(&locks, &waits).await }
    });
    // The session in which it has asked ends meanwhile.
    pass(Duration::from_secs(30)).await;
    script.fail_from_one_answer_on();
    held.release().await.unwrap();
    waiting.await.unwrap().unwrap_err();
    pass(Duration::from_secs(10)).await;
    script.fail(false);
    let lease = clock::within(Duration::from_secs(5), ask(&locks, &waits)).await.unwrap();
    assert_eq!((lease.unwrap().unwrap().ttl(), script.entries("a")), (secs(20), 1));
}

/// The store fails as above. Then the session that the waiter has left ends unnoticed.
async fn moved_out_of_an_ended_session(script: &Script) -> (Sessions<Script>, Request) {
    let (locks, others) = (shared(script), shared(script));
    let mut held = granted(&others, "a", secs(300)).await;
    let waits = Request::new(name("a"), secs(20)).with_wait(Wait::Forever);
    let (answer, ()) = tokio::join!(ask(&locks, &waits), async {
        pass(Duration::from_secs(30)).await;
        script.fail_from_one_answer_on();
        held.release().await.unwrap();
    });
    answer.unwrap_err();
    script.be_silent();
    script.end_sessions_of(secs(6));
    script.fail(false);
    assert_eq!(script.session_ttls_of("a"), [secs(20)]);
    (locks, waits)
}

#[tokio::test(start_paused = true)]
async fn a_moved_entry_is_given_back_though_its_earlier_session_has_ended() {
    let script = Script::default();
    let (locks, waits) = moved_out_of_an_ended_session(&script).await;
    locks.give_back(waits.name(), waits.owner()).await.unwrap();
    assert!(!script.has("a"));
}

/// A full etcd refuses a withdrawal that has to write, and takes one that only deletes.
#[tokio::test(start_paused = true)]
async fn a_moved_entry_is_given_back_though_its_earlier_session_keeps_failing() {
    let script = Script::default();
    let (locks, waits) = moved_out_of_an_ended_session(&script).await;
    script.fail_in_sessions_of(secs(6));
    let given = locks.give_back(waits.name(), waits.owner()).await;
    assert_eq!((given.unwrap_err().kind(), script.has("a")), (ErrorKind::Unavailable, false));
}

#[tokio::test(start_paused = true)]
async fn a_waiter_that_asks_again_is_granted_though_its_earlier_session_has_ended() {
    let script = Script::default();
    let (locks, waits) = moved_out_of_an_ended_session(&script).await;
    let lease = ask(&locks, &waits).await.unwrap().unwrap();
    assert_eq!((lease.ttl(), script.entries("a")), (secs(20), 1));
}

#[tokio::test(start_paused = true)]
async fn a_waiter_stays_first_through_one_session_that_cannot_be_opened() {
    let script = Script::default();
    let (locks, others) = (shared(&script), shared(&script));
    let mut held = granted(&others, "a", secs(300)).await;
    let waits = Request::new(name("a"), secs(20)).with_wait(Wait::Forever);
    let waiting = tokio::spawn(async move { ask(&locks, &waits).await });
    pass(Duration::from_secs(30)).await;
    script.end_sessions_of(secs(20));
    script.fail_to_open_once();
    held.release().await.unwrap();
    assert_eq!(waiting.await.unwrap().unwrap().unwrap().ttl(), secs(20));
}

/// As when a cluster has no room left.
#[tokio::test(start_paused = true)]
async fn a_waiter_whose_entry_cannot_move_back_gets_an_error_and_no_short_lease() {
    let script = Script::default();
    let (locks, others) = (shared(&script), shared(&script));
    let mut held = granted(&others, "a", secs(300)).await;
    let waits = Request::new(name("a"), secs(20)).with_wait(Wait::Forever);
    let waiting = tokio::spawn(async move { ask(&locks, &waits).await });
    pass(Duration::from_secs(5)).await;
    script.refuse_moves();
    held.release().await.unwrap();
    assert_eq!(waiting.await.unwrap().unwrap_err().kind(), ErrorKind::Unavailable);
    pass(Duration::from_secs(30)).await;
    assert!(!script.has("a"));
}

#[tokio::test(start_paused = true)]
async fn a_waiter_that_cannot_get_its_ttl_lets_the_next_one_in_though_it_asks_again() {
    let script = Script::default();
    script.try_without_entry();
    script.refuse_moves();
    let mut held = granted(&shared(&script), "a", secs(300)).await;
    let wait = |ttl| {
        let (locks, waits) = (shared(&script), Request::new(name("a"), ttl));
        let waits = waits.with_wait(Wait::Forever);
        tokio::spawn(async move { while ask(&locks, &waits).await.is_err() {} })
    };
    let first = wait(secs(300));
    pass(Duration::from_millis(20)).await;
    let second = wait(secs(6));
    pass(Duration::from_millis(20)).await;
    held.release().await.unwrap();
    pass(Duration::from_secs(1)).await;
    assert_eq!((first.is_finished(), second.is_finished()), (false, true));
}

#[tokio::test(start_paused = true)]
async fn a_waiter_keeps_its_place_though_its_moves_are_not_answered() {
    let script = Script::default();
    let mut held = granted(&shared(&script), "a", secs(300)).await;
    let wait = || {
        let (locks, waits) = (shared(&script), Request::new(name("a"), secs(300)));
        tokio::spawn(async move { ask(&locks, &waits.with_wait(Wait::Forever)).await })
    };
    let first = wait();
    pass(Duration::from_millis(20)).await;
    let second = wait();
    pass(Duration::from_millis(20)).await;
    script.lose_one_answer();
    pass(Duration::from_secs(1)).await;
    assert_eq!(script.session_ttls_of("a"), [secs(300), secs(6), secs(6)]);
    script.lose_one_answer();
    held.release().await.unwrap();
    let lease = first.await.unwrap().unwrap().unwrap();
    assert_eq!((lease.ttl(), second.is_finished()), (secs(300), false));
    assert_eq!(script.session_ttls_of("a"), [secs(300), secs(6)]);
}

#[tokio::test(start_paused = true)]
async fn a_waiter_that_goes_while_it_moves_leaves_nothing() {
    let script = Script::default();
    let (locks, others) = (shared(&script), shared(&script));
    let _long = granted(&locks, "long", secs(300)).await;
    let mut short = granted(&locks, "short", secs(6)).await;
    for step in (0..10_000).step_by(500).map(Duration::from_micros) {
        let mut held = granted(&others, "a", secs(300)).await;
        let waits = || Request::new(name("a"), secs(300)).with_wait(Wait::Forever);
        let begins_to_move = Duration::from_millis(100) + step;
        clock::within(begins_to_move, ask(&locks, &waits())).await.unwrap_err();
        pass(Duration::from_millis(200)).await;
        assert_eq!(script.entries("a"), 1, "after {begins_to_move:?}");
        let waiting = tokio::spawn({
            let (locks, waits) = (locks.clone(), waits());
            async move { clock::within(Duration::from_secs(1) + step, ask(&locks, &waits)).await }
        });
        pass(Duration::from_secs(1)).await;
        held.release().await.unwrap();
        if let Ok(granted) = waiting.await.unwrap() {
            granted.unwrap().unwrap().release().await.unwrap();
        }
        pass(Duration::from_millis(200)).await;
        assert_eq!(script.entries("a"), 0, "{step:?} after it became first");
        short.renew().await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn waits_end_in_time_though_many_are_to_move_in_a_store_that_hangs() {
    const WAIT: Duration = Duration::from_secs(3);
    let script = Script::default();
    let (locks, others) = (shared(&script), shared(&script));
    let _held = granted(&others, "a", secs(300)).await;
    let _short = granted(&locks, "short", secs(6)).await;
    let (begun, mut waiting) = (Instant::now(), JoinSet::new());
    for _ in 0..300 {
        let (locks, waits) = (locks.clone(), Request::new(name("a"), secs(300)).with_wait(WAIT));
        waiting.spawn(async move { ask(&locks, &waits).await.map(drop) });
    }
    pass(Duration::from_millis(50)).await;
    script.hang();
    waiting.join_all().await;
    let took = Instant::now().since(begun);
    assert!(took <= WAIT + CALL_LIMIT * 4, "{took:?}");
}

/// A standby process gets all its locks at once when the active process ends.
#[tokio::test(start_paused = true)]
async fn no_session_carries_too_much_though_many_wait_and_enter_at_once() {
    let script = Script::default();
    script.weigh(WEIGHT_MAX / 10);
    let (locks, others) = (shared(&script), shared(&script));
    let (mut held, mut waiting) = (Vec::new(), JoinSet::new());
    for number in 0..100 {
        let lock = format!("job/{number}");
        held.push(granted(&others, &lock, secs(300)).await);
        let (locks, waits) = (locks.clone(), Request::new(name(&lock), secs(300)));
        waiting.spawn(async move { ask(&locks, &waits.with_wait(Wait::Forever)).await });
    }
    pass(Duration::from_secs(5)).await;
    assert!(script.most_in_one() <= 11, "{} wait in one", script.most_in_one());
    for lease in &mut held {
        lease.release().await.unwrap();
    }
    let leases = waiting.join_all().await;
    assert!(leases.iter().flatten().flatten().all(|lease| lease.ttl() == secs(300)));
    assert!(script.most_in_one() <= 11, "{} are held in one", script.most_in_one());
}
