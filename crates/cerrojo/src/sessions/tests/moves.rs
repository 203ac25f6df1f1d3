//! Locks that change their session, on paused time.

use std::{pin::Pin, time::Duration};

use futures_util::FutureExt;

use super::{
    Leased, Script, Sessions, ask, detached, granted, name, pass, pass_with, secs, shared,
    with_other_ttls,
};
use crate::{
    ErrorKind, OwnerId, Result, Ttl,
    clock::{self, Instant},
    sessions::{SESSIONS_MAX, Sharing, WEIGHT_MAX},
    spi::{Backend, Lease, Request},
};

#[tokio::test(start_paused = true)]
async fn the_holder_goes_on_after_a_renewal_by_owner_id() {
    let script = Script::default();
    let (locks, others) = (shared(&script), shared(&script));
    let mut kept = [granted(&locks, "a", secs(6)).await];
    let (owner, token) = (kept[0].owner(), kept[0].grant());
    for ttl in [secs(10), secs(100), secs(3)] {
        let renewed = others.renew(&name("a"), owner, ttl).await.unwrap();
        assert!(renewed.ttl() >= ttl);
        assert_eq!(renewed.grant(), token);
        drop(renewed);
        keep(&mut kept, Duration::from_secs(20)).await;
    }
    assert_eq!((kept[0].grant(), kept[0].ttl()), (token, secs(6)));
    kept[0].release().await.unwrap();
    assert!(!script.has("a"));
}

#[tokio::test(start_paused = true)]
async fn a_release_after_the_end_of_its_session_finds_only_a_lock_that_has_moved() {
    let script = Script::default();
    let (locks, others) = (shared(&script), shared(&script));
    let mut moved = granted(&locks, "a", secs(6)).await;
    let mut ended = granted(&locks, "b", secs(6)).await;
    others.renew(&name("a"), moved.owner(), secs(100)).await.unwrap();
    script.end_sessions_of(secs(6));
    assert!(script.has("a"));
    moved.release().await.unwrap();
    assert!(!script.has("a"));
    assert_eq!(ended.release().await.unwrap_err().kind(), ErrorKind::Lost);
}

#[tokio::test(start_paused = true)]
async fn resumes_side_by_side_share_their_heartbeats() {
    let script = Script::default();
    let (locks, mut owners) = (shared(&script), Vec::new());
    for number in 0..20 {
        owners.push((name(&number.to_string()), detached(&locks, &number.to_string()).await));
    }
    let before = script.beats();
    let resumes = owners.iter().map(|(name, owner)| locks.resume(name, *owner, secs(300)));
    let _resumed = futures_util::future::try_join_all(resumes).await.unwrap();
    assert!(script.beats() - before <= 2, "{} heartbeats", script.beats() - before);
}

/// The session's heartbeat is under way when it has been silent for a TTL.
// Proves: detached-lease
#[tokio::test(start_paused = true)]
async fn a_resume_moves_no_lock_into_a_session_that_is_being_closed() {
    for early_ms in 0..10 {
        let script = Script::default();
        script.close_late();
        let (locks, silent) = (shared(&script), Instant::now() + Duration::from_secs(10));
        granted(&locks, "other", secs(10)).await.release().await.unwrap();
        pass(Duration::from_secs(5)).await;
        let mut lease = granted(&shared(&script), "a", secs(10)).await;
        lease.detach().await.unwrap();
        clock::sleep_until(silent - Duration::from_millis(early_ms)).await;
        let mut resumed = locks.resume(&name("a"), lease.owner(), secs(10)).await.unwrap();
        pass(Duration::from_secs(1)).await;
        assert!(resumed.renew().await.is_ok(), "lost, if resumed {early_ms} ms before the close");
    }
}

// Proves: detached-lease
#[tokio::test(start_paused = true)]
async fn a_slow_renewal_sends_its_move_only_while_a_quarter_of_the_ttl_is_left() {
    for (opening, heartbeat, is_moved) in [(7, 8, true), (8, 1, true), (8, 8, false)] {
        let script = Script::default();
        let (locks, others) = (shared(&script), shared(&script));
        let kept = granted(&locks, "a", secs(10)).await;
        script.answer_late(Duration::from_secs(opening), Duration::from_secs(heartbeat));
        let renewed = others.renew(&name("a"), kept.owner(), secs(10)).await;
        assert_eq!((script.takes(), renewed.is_ok()), (usize::from(is_moved), is_moved));
    }
}

/// Renews at each third of the TTL, as the keeper does.
async fn keep(kept: &mut [Leased; 1], length: Duration) {
    let pause = kept[0].ttl().get() / 3;
    for _ in 0..length.as_millis() / pause.as_millis() {
        pass(pause).await;
        let before = kept[0].counted_from();
        kept[0].renew().await.unwrap();
        assert!(kept[0].counted_from() > before);
    }
}

#[tokio::test(start_paused = true)]
async fn a_longer_renewal_outlasts_the_holder() {
    for keeps_on in [0, 2, 20] {
        let script = Script::default();
        let (locks, others) = (shared(&script), shared(&script));
        let mut kept = [granted(&locks, "a", secs(6)).await];
        others.renew(&name("a"), kept[0].owner(), secs(60)).await.unwrap();
        keep(&mut kept, Duration::from_secs(keeps_on)).await;
        drop((kept, locks));
        pass(Duration::from_secs(59 - keeps_on)).await;
        assert!(script.has("a"), "a promise was broken after {keeps_on} s");
        pass(Duration::from_secs(62)).await;
        assert!(!script.has("a"), "it stands for ever after {keeps_on} s");
    }
}

#[tokio::test(start_paused = true)]
async fn a_lock_moves_back_when_the_longer_promise_is_nearly_over() {
    let script = Script::default();
    let (locks, others) = (shared(&script), shared(&script));
    let mut kept = [granted(&locks, "a", secs(6)).await];
    others.renew(&name("a"), kept[0].owner(), secs(60)).await.unwrap();
    keep(&mut kept, Duration::from_secs(40)).await;
    assert_eq!(script.session_ttl_of("a"), Some(secs(60)));
    keep(&mut kept, Duration::from_secs(30)).await;
    assert_eq!(script.session_ttl_of("a"), Some(secs(6)));
}

/// A lease of 6 s in a session of 10 s. Its next renewal opens a session to move back to.
async fn due_to_move_back(script: &Script) -> [Leased; 1] {
    due_to_move_back_in(&Sessions::new(script.clone(), Sharing::PerLock), script).await
}

async fn due_to_move_back_in(locks: &Sessions<Script>, script: &Script) -> [Leased; 1] {
    let mut kept = [granted(locks, "a", secs(6)).await];
    shared(script).renew(&name("a"), kept[0].owner(), secs(10)).await.unwrap();
    keep(&mut kept, Duration::from_secs(4)).await;
    pass(Duration::from_secs(2)).await;
    kept
}

#[tokio::test(start_paused = true)]
async fn a_lock_that_gets_no_session_to_move_back_to_is_renewed_where_it_is() {
    let script = Script::default();
    let mut kept = due_to_move_back(&script).await;
    for _ in 0..10 {
        script.fail_to_open_once();
        keep(&mut kept, Duration::from_secs(2)).await;
    }
    assert_eq!(script.session_ttl_of("a"), Some(secs(10)));
    keep(&mut kept, Duration::from_secs(2)).await;
    assert_eq!(script.session_ttl_of("a"), Some(secs(6)));
}

#[tokio::test(start_paused = true)]
async fn renewals_go_on_while_the_session_to_move_back_to_is_slow_to_open() {
    let script = Script::default();
    let [mut kept] = due_to_move_back(&script).await;
    script.answer_late(Duration::from_secs(3), Duration::ZERO);
    for session_ttl in [10, 10, 6] {
        clock::within(Duration::from_millis(500), kept.renew()).await.unwrap().unwrap();
        assert_eq!(script.session_ttl_of("a"), Some(secs(session_ttl)));
        pass(Duration::from_secs(2)).await;
    }
}

/// One entry fills a session.
#[tokio::test(start_paused = true)]
async fn a_lock_does_not_move_back_into_a_session_that_has_filled_since_it_was_opened() {
    let script = Script::default();
    script.weigh(WEIGHT_MAX);
    let locks = shared(&script);
    let mut kept = due_to_move_back_in(&locks, &script).await;
    let _in_the_pooled_session = granted(&locks, "b", secs(6)).await;
    script.answer_late(Duration::from_secs(1), Duration::ZERO);
    kept[0].renew().await.unwrap();
    pass(Duration::from_secs(1)).await;
    script.answer_late(Duration::ZERO, Duration::ZERO);
    let _in_the_new_session = granted(&locks, "c", secs(6)).await;
    for session_ttl in [10, 6] {
        kept[0].renew().await.unwrap();
        assert_eq!(script.most_in_one(), 1);
        assert_eq!(script.session_ttl_of("a"), Some(secs(session_ttl)));
    }
}

#[tokio::test(start_paused = true)]
async fn a_lock_is_not_renewed_where_it_is_while_a_move_may_still_arrive() {
    let script = Script::default();
    let [mut kept] = due_to_move_back(&script).await;
    script.refuse_moves();
    kept.renew().await.unwrap_err();
    for _ in 0..3 {
        script.fail_to_open_once();
        kept.renew().await.unwrap_err();
    }
}

#[tokio::test(start_paused = true)]
async fn a_lock_moves_back_to_no_shorter_session_though_the_pool_is_full() {
    let script = Script::default();
    let (locks, others) = (shared(&script), shared(&script));
    let mut kept = granted(&locks, "a", secs(600)).await;
    let _short = with_other_ttls(&locks, 500, SESSIONS_MAX - 1).await;
    others.renew(&name("a"), kept.owner(), secs(610)).await.unwrap();
    kept.renew().await.unwrap();
    let _in_the_place_of_its_session = granted(&locks, "last", secs(400)).await;
    pass(Duration::from_secs(20)).await;
    kept.renew().await.unwrap();
    assert_eq!(script.session_ttl_of("a"), Some(secs(600)));
}

/// The full pool has only shorter TTLs, and the lock is found in a session that ends before all of those.
#[tokio::test(start_paused = true)]
async fn a_lease_follows_its_lock_into_no_shorter_session_though_the_pool_is_full() {
    let script = Script::default();
    let (locks, others) = (shared(&script), shared(&script));
    let _short = with_other_ttls(&locks, 500, SESSIONS_MAX).await;
    let request = Request::new(name("a"), secs(600)).delegated();
    let mut kept = ask(&locks, &request).await.unwrap().unwrap();
    let _elsewhere = granted(&others, "other", secs(400)).await;
    script.move_to_session_of("a", secs(400));
    kept.renew().await.unwrap();
    assert_eq!(script.session_ttl_of("a"), Some(secs(600)));
}

#[tokio::test(start_paused = true)]
async fn a_short_lease_that_follows_into_a_long_session_counts_from_its_own_request() {
    let script = Script::default();
    script.reuse_heartbeats();
    let (locks, others) = (shared(&script), shared(&script));
    let (mut kept, mut held) = (granted(&locks, "a", secs(2)).await, Vec::new());
    // The second time, the full pool has no session for its own TTL.
    for other_ttls in [0, SESSIONS_MAX - 1] {
        others.renew(&name("a"), kept.owner(), secs(90)).await.unwrap();
        kept.renew().await.unwrap();
        held.push(with_other_ttls(&locks, 3_600, other_ttls).await);
        pass(Duration::from_secs(1)).await;
        others.renew(&name("a"), kept.owner(), secs(90)).await.unwrap();
        let asked = Instant::now();
        kept.renew().await.unwrap();
        assert!(kept.counted_from() >= asked, "beside {other_ttls} other TTLs");
    }
}

#[tokio::test(start_paused = true)]
async fn a_resumed_lease_is_valid_no_longer_than_its_session() {
    let script = Script::default();
    script.reuse_heartbeats();
    let locks = shared(&script);
    let owner = granted(&locks, "a", secs(90)).await.owner();
    let mut first = locks.resume(&name("a"), owner, secs(90)).await.unwrap();
    let session_ends = first.counted_from() + first.certain_for();
    pass(Duration::from_secs(4)).await;
    let resumed = locks.resume(&name("a"), owner, secs(89)).await.unwrap();
    assert_eq!(resumed.counted_from() + resumed.certain_for(), session_ends);
    first.release().await.unwrap();
}

/// The session has had no heartbeat since the lock moved.
#[tokio::test(start_paused = true)]
async fn a_lock_is_kept_when_the_target_session_ends_during_the_move_back() {
    for early in (0..1_000).step_by(50).map(Duration::from_micros) {
        let script = Script::default();
        let (locks, others) = (shared(&script), shared(&script));
        let mut kept = granted(&locks, "a", secs(6)).await;
        others.renew(&name("a"), kept.owner(), secs(10)).await.unwrap();
        pass(Duration::from_secs(2)).await;
        let begun = Instant::now();
        kept.renew().await.unwrap();
        clock::sleep_until(begun + Duration::from_secs(6) - early).await;
        assert!(kept.renew().await.is_ok(), "lost {early:?} before the end");
        kept.renew().await.unwrap();
        assert!(script.has("a"));
    }
}

#[tokio::test(start_paused = true)]
async fn a_resume_never_shortens_a_promise() {
    let script = Script::default();
    let locks = shared(&script);
    let owner = detached(&locks, "a").await;
    let lease = locks.resume(&name("a"), owner, secs(10)).await.unwrap();
    assert_eq!(lease.ttl(), secs(10));
    drop((lease, locks));
    pass(Duration::from_secs(299)).await;
    assert!(script.has("a"));
    pass(Duration::from_secs(2)).await;
    assert!(!script.has("a"));
}

#[tokio::test(start_paused = true)]
async fn a_resumed_lock_without_a_holder_ends_with_its_ttl() {
    let script = Script::default();
    let locks = shared(&script);
    let mut kept = [granted(&locks, "kept", secs(300)).await];
    for trips in 0..8 {
        let owner = detached(&locks, "a").await;
        pass_with(&mut kept, Duration::from_secs(5)).await;
        let lock = name("a");
        let taken = locks.resume(&lock, owner, secs(300));
        drop(clock::within(Duration::from_micros(trips * 100 + 50), taken).await);
        pass_with(&mut kept, Duration::from_secs(290)).await;
        assert!(script.has("a"), "given back while somebody may act on it, after {trips} trips");
        pass_with(&mut kept, Duration::from_secs(15)).await;
        assert!(!script.has("a"), "stands for ever, after {trips} trips");
    }
}

#[tokio::test(start_paused = true)]
async fn a_failed_resume_leaves_the_lock_with_its_holder() {
    let script = Script::default();
    let (locks, others) = (shared(&script), shared(&script));
    let mut kept = [granted(&locks, "a", secs(6)).await];
    let _busy = granted(&others, "b", secs(6)).await;
    script.lose_one_answer();
    let taken = others.resume(&name("a"), kept[0].owner(), secs(6)).await;
    assert_eq!(taken.unwrap_err().kind(), ErrorKind::Indeterminate);
    keep(&mut kept, Duration::from_secs(60)).await;
    let next = ask(&others, &Request::new(name("a"), secs(6))).await.unwrap();
    assert!(next.is_none(), "entered beside the holder");
}

#[tokio::test(start_paused = true)]
async fn a_failed_resume_in_the_holders_own_session_takes_nothing_from_it() {
    let script = Script::default();
    let locks = shared(&script);
    let mut kept = [granted(&locks, "a", secs(6)).await];
    script.lose_one_answer();
    locks.resume(&name("a"), kept[0].owner(), secs(6)).await.unwrap_err();
    keep(&mut kept, Duration::from_secs(60)).await;
    assert!(script.has("a"));
}

/// A resume of `a` that has read the lock, and has begun to move it.
async fn moving(
    locks: &Sessions<Script>,
    owner: OwnerId,
    ttl: Ttl,
) -> Pin<Box<impl Future<Output = Result<Leased>>>> {
    let mut resuming = Box::pin(async move { locks.resume(&name("a"), owner, ttl).await });
    for _ in 0..2 {
        assert!(resuming.as_mut().now_or_never().is_none());
        pass(Duration::from_millis(1)).await;
    }
    resuming
}

/// The keeper renews during the call, and no more after it.
#[tokio::test(start_paused = true)]
async fn a_resume_that_fails_late_leaves_the_holder_its_validity() {
    let script = Script::default();
    let locks = shared(&script);
    let mut busy = [granted(&locks, "b", secs(6)).await];
    let mut kept = granted(&locks, "a", secs(6)).await;
    let resuming = moving(&locks, kept.owner(), secs(6)).await;
    pass(Duration::from_secs(4)).await;
    kept.renew().await.unwrap();
    drop(resuming);
    keep(&mut busy, Duration::from_secs(4)).await;
    assert!(script.has("a"));
    keep(&mut busy, Duration::from_secs(4)).await;
    assert!(!script.has("a"));
}

/// The removal after the dropped one comes due while the other moves.
#[tokio::test(start_paused = true)]
async fn a_resume_that_is_dropped_leaves_a_slower_one_its_validity() {
    let script = Script::default();
    let locks = shared(&script);
    let mut busy = [granted(&locks, "b", secs(6)).await];
    let kept = granted(&locks, "a", secs(6)).await;
    let dropped = moving(&locks, kept.owner(), secs(6)).await;
    let slower = moving(&locks, kept.owner(), secs(6)).await;
    drop(dropped);
    keep(&mut busy, Duration::from_secs(8)).await;
    let _lease = slower.await.unwrap();
    keep(&mut busy, Duration::from_secs(4)).await;
    assert!(script.has("a"));
}

/// One resume is always under way.
#[tokio::test(start_paused = true)]
async fn a_broken_lock_ends_although_its_owner_keeps_trying_to_resume_it() {
    for drops_a_move_before in [false, true] {
        let script = Script::default();
        let locks = shared(&script);
        let mut busy = [granted(&locks, "b", secs(6)).await];
        let (lock, owner) = (name("a"), granted(&locks, "a", secs(6)).await.owner());
        if drops_a_move_before {
            drop(moving(&locks, owner, secs(6)).await);
        }
        script.break_all();
        let mut last = Box::pin(locks.resume(&lock, owner, secs(6)));
        for round in 0..4 {
            assert!(round > 2 || script.has("a"), "it ended within its validity");
            let mut next = Box::pin(locks.resume(&lock, owner, secs(6)));
            assert!(next.as_mut().now_or_never().is_none());
            assert_eq!(last.await.unwrap_err().kind(), ErrorKind::Lost);
            last = next;
            keep(&mut busy, Duration::from_secs(2)).await;
        }
        assert!(!script.has("a"));
    }
}

#[tokio::test(start_paused = true)]
async fn resumes_that_cannot_read_the_lock_do_not_lengthen_it() {
    let script = Script::default();
    let locks = shared(&script);
    let mut busy = [granted(&locks, "b", secs(6)).await];
    let owner = granted(&locks, "a", secs(6)).await.owner();
    for _ in 0..4 {
        script.fail(true);
        locks.resume(&name("a"), owner, secs(6)).await.unwrap_err();
        script.fail(false);
        keep(&mut busy, Duration::from_secs(2)).await;
    }
    assert!(!script.has("a"));
}

/// The resume is dropped at each step, or stands still there for longer than the TTL.
#[tokio::test(start_paused = true)]
async fn a_read_that_moves_the_lock_counts_as_a_move() {
    for (polls, is_dropped) in (1..4).flat_map(|polls| [(polls, false), (polls, true)]) {
        let script = Script::default();
        script.only_adopt();
        let locks = shared(&script);
        let mut busy = [granted(&locks, "b", secs(6)).await];
        let holder = if is_dropped { shared(&script) } else { locks.clone() };
        let (lock, owner) = (name("a"), granted(&holder, "a", secs(6)).await.owner());
        let mut resuming = Box::pin(locks.resume(&lock, owner, secs(6)));
        for _ in 0..polls {
            assert!(resuming.as_mut().now_or_never().is_none());
            pass(Duration::from_millis(1)).await;
        }
        let resuming = (!is_dropped).then_some(resuming);
        keep(&mut busy, Duration::from_secs(8)).await;
        let is_resumed = match resuming {
            Some(resuming) => resuming.await.is_ok(),
            None => false,
        };
        assert_eq!(script.has("a"), is_resumed, "after {polls} polls");
    }
}

/// The read reports a longer TTL, and no session for that can be opened.
#[tokio::test(start_paused = true)]
async fn a_lock_that_a_read_has_moved_ends_when_the_resume_fails_later() {
    let script = Script::default();
    script.only_adopt();
    let locks = shared(&script);
    let mut busy = [granted(&locks, "b", secs(6)).await];
    let owner = detached(&shared(&script), "a").await;
    script.fail_to_open_once();
    locks.resume(&name("a"), owner, secs(6)).await.unwrap_err();
    keep(&mut busy, Duration::from_secs(8)).await;
    assert!(!script.has("a"));
}

#[tokio::test(start_paused = true)]
async fn a_lock_that_a_read_has_moved_ends_when_it_is_broken_during_the_resume() {
    let script = Script::default();
    script.only_adopt();
    let locks = shared(&script);
    let mut busy = [granted(&locks, "b", secs(6)).await];
    let (lock, owner) = (name("a"), detached(&shared(&script), "a").await);
    let mut resuming = Box::pin(locks.resume(&lock, owner, secs(6)));
    while script.session_ttl_of("a") != Some(secs(6)) {
        assert!(resuming.as_mut().now_or_never().is_none());
        pass(Duration::from_millis(1)).await;
    }
    script.break_all();
    resuming.await.unwrap_err();
    keep(&mut busy, Duration::from_secs(8)).await;
    assert!(!script.has("a"));
}

#[tokio::test(start_paused = true)]
async fn a_read_that_moves_nothing_does_not_lengthen_a_broken_lock() {
    let script = Script::default();
    script.only_adopt();
    let locks = shared(&script);
    let mut busy = [granted(&locks, "b", secs(6)).await];
    let owner = granted(&locks, "a", secs(6)).await.owner();
    script.break_all();
    for _ in 0..4 {
        locks.resume(&name("a"), owner, secs(6)).await.unwrap_err();
        keep(&mut busy, Duration::from_secs(2)).await;
    }
    assert!(!script.has("a"));
}

/// Any other read would move the lock into a session that heartbeats keep alive.
#[tokio::test(start_paused = true)]
async fn a_renewed_lease_is_left_alone_only_if_a_read_can_tell_its_version() {
    for (has_versions, only_adopts) in [(true, false), (true, true), (false, false)] {
        let script = Script::default();
        has_versions.then(|| script.give_versions());
        only_adopts.then(|| script.only_adopt());
        let locks = shared(&script);
        let owner = granted(&locks, "a", secs(6)).await.owner();
        let renewed = locks.renew(&name("a"), owner, secs(6)).await.unwrap();
        assert_eq!(renewed.ends_by_itself(), has_versions && !only_adopts);
    }
}

#[tokio::test(start_paused = true)]
async fn a_lost_lease_releases_nothing_that_was_renewed_since() {
    let script = Script::default();
    let (locks, others) = (shared(&script), shared(&script));
    let mut lost = granted(&locks, "a", secs(6)).await;
    others.renew(&name("a"), lost.owner(), secs(60)).await.unwrap();
    assert_eq!(lost.abandon().await.unwrap_err().kind(), ErrorKind::Lost);
    assert!(script.has("a"));
}
