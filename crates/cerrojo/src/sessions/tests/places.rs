//! Owners that ask through several lock servers.

use std::time::Duration;

use futures_util::FutureExt;
use tokio::task::JoinHandle;

use super::{Leased, Script, Sessions, ask, granted, lost, name, pass, pass_with, secs, shared};
use crate::{
    Result, Ttl,
    spi::{Backend, Lease, PLACE_KEPT, Request, Wait},
};

/// Time for a few round trips.
const MOMENT: Duration = Duration::from_millis(20);

fn waits(locks: &Sessions<Script>, request: &Request) -> JoinHandle<Result<Option<Leased>>> {
    let (locks, mut request) = (locks.clone(), request.clone().with_wait(Wait::Forever));
    request.share_owner(true);
    tokio::spawn(async move { ask(&locks, &request).await })
}

#[tokio::test(start_paused = true)]
async fn the_places_that_a_crowd_has_left_are_removed_together() {
    let script = Script::default();
    let locks = shared(&script);
    let _held = granted(&locks, "a", secs(300)).await;
    let crowd = [(); 200].map(|()| Request::new(name("a"), secs(300)));
    let _waits = crowd.each_ref().map(|request| waits(&locks, request));
    pass(MOMENT).await;
    crowd.iter().for_each(|request| request.cancel_handle().cancel_keeping_place());
    pass(PLACE_KEPT / 2).await;
    assert_eq!(script.entries("a"), 1 + crowd.len());
    pass(PLACE_KEPT / 2 + MOMENT).await;
    assert_eq!(script.entries("a"), 1);
}

/// An attempt has scheduled a removal in the session with the owner's TTL. Later the owner comes back with a place from elsewhere.
#[tokio::test(start_paused = true)]
async fn the_removal_after_an_earlier_attempt_leaves_a_later_grant_alone() {
    for finds_the_first_grant in [false, true] {
        let script = Script::default();
        let (here, elsewhere) = (shared(&script), shared(&script));
        let request = lost(&script, &here, secs(30)).await;
        if finds_the_first_grant {
            assert!(waits(&here, &request).await.unwrap().unwrap().is_none());
        }
        elsewhere.release(request.name(), request.owner()).await.unwrap();
        pass(Duration::from_secs(10)).await;
        let mut held = granted(&elsewhere, "a", secs(30)).await;
        let left = Request::new(name("a"), secs(30)).with_owner(request.owner());
        waits(&elsewhere, &left);
        pass(MOMENT).await;
        left.cancel_handle().cancel_keeping_place();
        let waiting = waits(&here, &request);
        pass(MOMENT).await;
        held.release().await.unwrap();
        let _granted = waiting.await.unwrap().unwrap().unwrap();
        pass(Duration::from_secs(25)).await;
        assert_eq!(script.session_ttls_of("a"), [secs(30)]);
    }
}

/// The request between cancels the scheduled retry of that removal, and then fails to take the place.
#[tokio::test(start_paused = true)]
async fn a_removal_that_comes_late_is_remembered_by_a_request_that_fails() {
    let script = Script::default();
    let mut held = granted(&shared(&script), "a", secs(300)).await;
    let (locks, request) = (shared(&script), Request::new(name("a"), secs(5)));
    script.fail_from_a_delayed_removal_on();
    ask(&locks, &request.clone().with_wait(Duration::from_secs(1))).await.unwrap_err();
    pass(MOMENT / 2).await;
    script.fail(false);
    script.refuse_moves();
    waits(&locks, &request).await.unwrap().unwrap_err();
    held.release().await.unwrap();
    let _lease = ask(&locks, &request).await.unwrap().unwrap();
    script.deliver_removal();
    assert!(script.has("a"));
}

/// The holder of `a`, and an owner's request with two entries: a place from `elsewhere`, and one whose answer `here` has lost.
async fn with_two_entries(
    script: &Script,
    (here, elsewhere): (&Sessions<Script>, &Sessions<Script>),
    ttl: Ttl,
) -> (Leased, Request) {
    let held = granted(elsewhere, "a", secs(300)).await;
    let left = Request::new(name("a"), ttl);
    waits(elsewhere, &left);
    pass(MOMENT).await;
    left.cancel_handle().cancel_keeping_place();
    let request = Request::new(name("a"), ttl).with_owner(left.owner());
    script.lose_one_answer();
    ask(here, &request.clone().with_wait(Wait::Forever)).await.unwrap_err();
    assert_eq!(script.session_ttls_of("a"), [secs(300), ttl.min(secs(6)), ttl]);
    (held, request)
}

/// With the short TTL, that entry is in the very session that takes the place. With the long one, it is in that of the grant.
#[tokio::test(start_paused = true)]
async fn an_owner_that_takes_its_place_back_removes_the_entry_of_a_lost_answer() {
    for (ttl, fails_to_withdraw) in
        [secs(30), secs(5)].into_iter().flat_map(|ttl| [(ttl, false), (ttl, true)])
    {
        let script = Script::default();
        let (here, elsewhere) = (shared(&script), shared(&script));
        let (mut held, request) = with_two_entries(&script, (&here, &elsewhere), ttl).await;
        if fails_to_withdraw {
            script.fail(true);
            here.withdraw(request.name(), request.owner()).await;
            pass(PLACE_KEPT / 2).await;
            script.fail(false);
        }
        let waiting = waits(&here, &request);
        pass(MOMENT).await;
        assert!(fails_to_withdraw || script.entries("a") == 2);
        held.release().await.unwrap();
        let _granted = waiting.await.unwrap().unwrap().unwrap();
        assert_eq!(script.session_ttls_of("a"), [ttl]);
    }
}

#[tokio::test(start_paused = true)]
async fn the_entry_of_a_lost_answer_goes_with_the_release_of_a_resumed_lock() {
    let script = Script::default();
    let (here, elsewhere) = (shared(&script), shared(&script));
    let _busy = granted(&here, "b", secs(30)).await;
    let (mut held, request) = with_two_entries(&script, (&here, &elsewhere), secs(30)).await;
    held.release().await.unwrap();
    let mut kept = [here.resume(request.name(), request.owner(), secs(30)).await.unwrap()];
    pass_with(&mut kept, Duration::from_secs(60)).await;
    kept[0].release().await.unwrap();
    pass(MOMENT).await;
    assert!(!script.has("a"));
}

/// Another waiter keeps the session alive.
#[tokio::test(start_paused = true)]
async fn a_place_is_removed_wherever_the_owners_next_request_is_dropped() {
    for (polls, may_have_place) in (1..12).flat_map(|polls| [(polls, false), (polls, true)]) {
        let script = Script::default();
        let locks = shared(&script);
        let _held = granted(&locks, "a", secs(300)).await;
        let [other, left] = [(); 2].map(|()| Request::new(name("a"), secs(5)));
        let _waits = [&other, &left].map(|request| waits(&locks, request));
        pass(MOMENT).await;
        left.cancel_handle().cancel_keeping_place();
        pass(MOMENT).await;
        let mut next =
            Request::new(name("a"), secs(5)).with_wait(Wait::Forever).with_owner(left.owner());
        next.share_owner(may_have_place);
        let mut asking = Box::pin(ask(&locks, &next));
        for _ in 0..polls {
            assert!(asking.as_mut().now_or_never().is_none());
            pass(MOMENT).await;
        }
        drop(asking);
        pass(PLACE_KEPT).await;
        assert_eq!(script.entries("a"), 2, "after {polls} polls");
    }
}

/// Each withdrawal reads a whole queue.
#[tokio::test(start_paused = true)]
async fn the_entries_of_dropped_requests_are_withdrawn_one_by_one() {
    let script = Script::default();
    let locks = shared(&script);
    let _held = granted(&locks, "a", secs(300)).await;
    let waiting = [(); 20].map(|()| waits(&locks, &Request::new(name("a"), secs(300))));
    pass(MOMENT).await;
    waiting.iter().for_each(JoinHandle::abort);
    pass(MOMENT * 5).await;
    assert_eq!((script.entries("a"), script.most_withdrawals_at_once()), (1, 1));
}

#[tokio::test(start_paused = true)]
async fn the_retries_of_an_outage_leave_one_withdrawal() {
    let script = Script::default();
    let locks = shared(&script);
    let _held = granted(&locks, "a", secs(5)).await;
    let request = Request::new(name("a"), secs(5));
    script.fail(true);
    for _ in 0..10 {
        waits(&locks, &request).await.unwrap().unwrap_err();
    }
    script.fail(false);
    locks.withdraw(request.name(), request.owner()).await;
    assert_eq!(script.withdrawals(), 1);
}

/// The entry of the first try may still arrive.
#[tokio::test(start_paused = true)]
async fn a_refused_try_withdraws_an_earlier_one() {
    for is_shared in [false, true] {
        let script = Script::default();
        script.try_without_entry();
        let locks = shared(&script);
        let _held = granted(&locks, "a", secs(30)).await;
        let mut request = Request::new(name("a"), secs(30)).with_wait(Wait::No);
        script.fail(true);
        ask(&locks, &request).await.unwrap_err();
        if is_shared {
            request.share_owner(true);
            locks.withdraw(request.name(), request.owner()).await;
        }
        pass(Duration::from_secs(1)).await;
        script.fail(false);
        assert!(ask(&locks, &request).await.unwrap().is_none());
        assert_eq!(script.withdrawals(), 1);
    }
}

/// The protocol forbids one owner id for two locks, but other clients must not suffer from it.
#[tokio::test(start_paused = true)]
async fn a_place_is_removed_although_its_owner_id_waits_for_another_lock() {
    let script = Script::default();
    let locks = shared(&script);
    let _held = (granted(&locks, "a", secs(300)).await, granted(&locks, "b", secs(300)).await);
    let left = Request::new(name("a"), secs(5));
    waits(&locks, &left);
    pass(MOMENT).await;
    left.cancel_handle().cancel_keeping_place();
    pass(MOMENT).await;
    let _waiting = waits(&locks, &Request::new(name("b"), secs(5)).with_owner(left.owner()));
    pass(PLACE_KEPT).await;
    assert_eq!((script.entries("a"), script.entries("b")), (1, 2));
}
