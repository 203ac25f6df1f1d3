//! While a lease is held: renewed, failed, refused, session ended, validity ended.

use super::{
    super::calls::pauses,
    script::{Call, Fails, Hangs, Script, TIMER, VALIDITY, Works, WorksAfter, millis, secs},
};
use crate::{
    ErrorKind, LeaseState,
    clock::{self, Instant},
    runtime::backoff::Backoff,
    spi::CALL_LIMIT,
};

const TICK_MS: u64 = 20;

#[tokio::test(start_paused = true)]
async fn a_lease_is_renewed_at_each_third_for_as_long_as_it_is_held() {
    let script = Script::new();
    let (guard, _keeper) = script.hold().await;
    clock::sleep(secs(301)).await;
    let renewals = script.times_of(Call::Renew);
    assert_eq!(guard.state(), LeaseState::Held);
    assert_eq!(guard.renewals(), renewals.len() as u64);
    assert!((30..=31).contains(&renewals.len()), "{} renewals", renewals.len());
    for pair in renewals.windows(2) {
        let apart = pair[1].since(pair[0]);
        assert!(
            apart <= secs(10) + TIMER && apart >= secs(10) - millis(TICK_MS) - TIMER,
            "{apart:?}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn validity_counts_from_the_request_of_the_renewal_not_from_its_answer() {
    let script = Script::new();
    script.plan(Call::Renew, [WorksAfter(secs(2))]);
    let (guard, _keeper) = script.hold().await;
    clock::sleep(secs(13)).await;
    let asked = script.times_of(Call::Renew)[0];
    assert_eq!(guard.renewals(), 1);
    assert_eq!(guard.valid_until(), Some(asked + VALIDITY));
}

#[tokio::test(start_paused = true)]
async fn hung_renewal_signals_lost_at_end_of_validity() {
    let script = Script::new();
    script.plan(Call::Renew, [Hangs]);
    let (guard, _keeper) = script.hold().await;
    let until = guard.valid_until().unwrap();
    guard.lost().await;
    let now = Instant::now();
    assert!(now >= until && now <= until + TIMER, "{:?} late", now.since(until));
    assert_eq!(guard.state(), LeaseState::Lost);
    assert_eq!(guard.renewals(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_hung_renewal_is_given_up_and_tried_again() {
    let script = Script::new();
    script.plan(Call::Renew, [Hangs, Works]);
    let (guard, _keeper) = script.hold().await;
    clock::sleep(secs(10) + CALL_LIMIT + millis(100)).await;
    assert_eq!((guard.state(), guard.renewals()), (LeaseState::AtRisk, 0));
    clock::sleep(secs(1)).await;
    assert_eq!((guard.state(), guard.renewals()), (LeaseState::Held, 1));
}

#[tokio::test(start_paused = true)]
async fn a_failed_renewal_is_at_risk_until_one_works() {
    let script = Script::new();
    script
        .plan(Call::Renew, [Fails(ErrorKind::Unavailable), Fails(ErrorKind::Indeterminate), Works]);
    let (guard, _keeper) = script.hold().await;
    let until = guard.valid_until().unwrap();
    clock::sleep(secs(10) + TIMER).await;
    assert_eq!(guard.state(), LeaseState::AtRisk);
    assert_eq!(guard.valid_until(), Some(until));
    clock::sleep(secs(4)).await;
    assert_eq!((guard.state(), guard.renewals()), (LeaseState::Held, 1));
    assert!(guard.valid_until() > Some(until));
}

/// As one does that writes to a terminal that has gone.
struct Panics;

impl tracing::Subscriber for Panics {
    fn enabled(&self, _: &tracing::Metadata<'_>) -> bool {
        true
    }

    fn new_span(&self, _: &tracing::span::Attributes<'_>) -> tracing::span::Id {
        tracing::span::Id::from_u64(1)
    }

    fn record(&self, _: &tracing::span::Id, _: &tracing::span::Record<'_>) {}

    fn record_follows_from(&self, _: &tracing::span::Id, _: &tracing::span::Id) {}

    fn event(&self, _: &tracing::Event<'_>) {
        panic!("nobody reads this");
    }

    fn enter(&self, _: &tracing::span::Id) {}

    fn exit(&self, _: &tracing::span::Id) {
        panic!("nor this");
    }
}

#[tokio::test(start_paused = true)]
async fn a_listener_that_panics_ends_no_lease() {
    let _listener = tracing::subscriber::set_default(Panics);
    let script = Script::new();
    script.plan(Call::Renew, [Fails(ErrorKind::Unavailable), Works]);
    let (guard, _keeper) = script.hold().await;
    clock::sleep(secs(12)).await;
    assert_eq!((guard.state(), guard.renewals()), (LeaseState::Held, 1));
    guard.release().await.unwrap();
    assert_eq!(script.count(Call::Release), 1);
}

#[tokio::test(start_paused = true)]
async fn failing_renewals_are_tried_with_backoff_until_the_validity_ends() {
    let script = Script::new();
    script.plan(Call::Renew, [Fails(ErrorKind::Unavailable)]);
    let (guard, _keeper) = script.hold().await;
    let until = guard.valid_until().unwrap();
    guard.lost().await;
    let now = Instant::now();
    assert!(now >= until && now <= until + TIMER, "{:?} late", now.since(until));
    // 1, 2, 4 s and then a third of what is left but no less than 1 s, each between half of that and all of it, in 20 s.
    let tries = script.count(Call::Renew);
    assert!((6..=25).contains(&tries), "{tries} tries");
}

#[tokio::test(start_paused = true)]
async fn a_store_that_is_back_shortly_before_the_end_is_found_in_time() {
    for _ in 0..50 {
        let script = Script::new();
        script.plan(Call::Renew, [Fails(ErrorKind::Unavailable)]);
        let (guard, _keeper) = script.hold().await;
        clock::sleep_until(guard.valid_until().unwrap() - millis(2_200)).await;
        assert_eq!(guard.state(), LeaseState::AtRisk);
        script.plan(Call::Renew, [Works]);
        clock::sleep(millis(2_200)).await;
        assert_eq!((guard.state(), guard.renewals()), (LeaseState::Held, 1));
    }
}

#[tokio::test(start_paused = true)]
async fn a_refused_renewal_is_lost_at_once() {
    let script = Script::new();
    script.plan(Call::Renew, [Works, Fails(ErrorKind::Lost)]);
    let (guard, _keeper) = script.hold().await;
    guard.lost().await;
    assert_eq!(guard.state(), LeaseState::Lost);
    assert_eq!((guard.renewals(), script.count(Call::Renew)), (1, 2));
    assert_eq!(guard.valid_until(), None);
}

#[tokio::test(start_paused = true)]
async fn a_refused_renewal_is_lost_at_once_also_at_risk() {
    let script = Script::new();
    script.plan(Call::Renew, [Fails(ErrorKind::Unavailable), Fails(ErrorKind::Lost)]);
    let (guard, _keeper) = script.hold().await;
    let until = guard.valid_until().unwrap();
    guard.lost().await;
    assert!(Instant::now() < until - secs(15));
    assert_eq!(script.count(Call::Renew), 2);
}

#[tokio::test(start_paused = true)]
async fn a_session_that_ends_is_lost_at_once() {
    let script = Script::new();
    let (guard, _keeper) = script.hold().await;
    let start = Instant::now();
    script.session.cancel();
    guard.lost().await;
    assert!(Instant::now().since(start) <= TIMER);
    assert_eq!(guard.state(), LeaseState::Lost);
}

#[tokio::test(start_paused = true)]
async fn a_session_that_ends_is_lost_at_once_also_at_risk() {
    let script = Script::new();
    script.plan(Call::Renew, [Fails(ErrorKind::Unavailable)]);
    let (guard, _keeper) = script.hold().await;
    clock::sleep(secs(10) + TIMER).await;
    assert_eq!(guard.state(), LeaseState::AtRisk);
    let start = Instant::now();
    script.session.cancel();
    guard.lost().await;
    assert!(Instant::now().since(start) <= TIMER);
}

// Proves: loss-on-time
#[tokio::test(start_paused = true)]
async fn lost_is_final() {
    let script = Script::new();
    script.plan(Call::Renew, [Fails(ErrorKind::Lost), Works]);
    let (guard, _keeper) = script.hold().await;
    guard.lost().await;
    clock::sleep(secs(120)).await;
    assert_eq!(guard.state(), LeaseState::Lost);
    assert_eq!(script.count(Call::Renew), 1);
    guard.lost().await;
}

#[tokio::test(start_paused = true)]
async fn a_renewal_that_is_answered_after_the_end_is_not_published() {
    let script = Script::new();
    script.plan(Call::Renew, [WorksAfter(secs(4))]);
    let (guard, _keeper) = script.hold().await;
    clock::sleep(secs(11)).await;
    assert_eq!((guard.state(), script.count(Call::Renew)), (LeaseState::Held, 1));
    // As if this process had stood still.
    tokio::time::advance(VALIDITY).await;
    clock::sleep(secs(1)).await;
    assert_eq!((guard.state(), guard.renewals()), (LeaseState::Lost, 0));
}

#[tokio::test(start_paused = true)]
async fn renewals_of_many_leases_fall_on_one_tick() {
    let script = Script::new();
    let mut held = Vec::new();
    for _ in 0..12 {
        held.push(script.hold().await);
        clock::sleep(millis(1)).await;
    }
    clock::sleep(secs(12)).await;
    let renewals = script.times_of(Call::Renew);
    assert_eq!(renewals.len(), 12);
    let mut ticks: Vec<_> = renewals.iter().map(|at| at.floor_to(millis(TICK_MS))).collect();
    for (at, tick) in renewals.iter().zip(&ticks) {
        assert!(at.since(*tick) <= TIMER, "{:?} beside the tick", at.since(*tick));
    }
    ticks.dedup();
    assert!(ticks.len() <= 2, "{} wake-ups for what was acquired within one tick", ticks.len());
}

#[test]
fn backoff_grows_from_a_thirtieth_to_a_sixth_and_never_beyond_five_seconds() {
    for (ttl, most) in [(millis(600), millis(100)), (secs(30), secs(5)), (secs(86_400), secs(5))] {
        let (mut backoff, pauses) = (Backoff::default(), pauses(ttl.try_into().unwrap()));
        let first = backoff.next(pauses);
        assert!(
            first <= (ttl / 30).min(most) && first >= (ttl / 30).min(most) / 2,
            "{first:?} of {ttl:?}"
        );
        for _ in 0..100 {
            assert!(backoff.next(pauses) <= most);
        }
        assert!(backoff.next(pauses) >= most / 2);
    }
}

#[tokio::test(start_paused = true)]
async fn a_provisional_grant_gets_its_whole_ttl_before_it_is_handed_out() {
    let script = Script::handing_over();
    let start = Instant::now();
    let (guard, _keeper) = script.hold().await;
    assert_eq!(script.count(Call::Renew), 1);
    assert!(guard.valid_until().unwrap() >= start + VALIDITY);
    clock::sleep(secs(9)).await;
    assert_eq!(script.count(Call::Renew), 1);
}

#[tokio::test(start_paused = true)]
async fn a_provisional_grant_that_cannot_be_renewed_is_asked_for_again() {
    for failure in [Hangs, Fails(ErrorKind::Lost), Fails(ErrorKind::Unavailable)] {
        let script = Script::handing_over();
        script.plan(Call::Renew, [failure, Works]);
        let (_keeper, answer) = script.serve(crate::Wait::Forever, None);
        let guard = answer.await.unwrap().unwrap();
        assert_eq!((script.count(Call::Acquire), script.count(Call::Release)), (2, 0));
        assert_eq!(guard.remaining(), VALIDITY);
    }
}

#[tokio::test(start_paused = true)]
async fn a_detach_is_retried_while_the_lease_is_valid_and_never_releases() {
    let away = Fails(ErrorKind::Unavailable);
    for (answers, kind, tries) in [
        (vec![Fails(ErrorKind::Lost)], ErrorKind::Lost, 1..=1),
        (vec![away, away, Works], ErrorKind::Indeterminate, 3..=3),
        (vec![away], ErrorKind::Indeterminate, 5..=20),
    ] {
        let script = Script::new();
        script.plan(Call::Detach, answers);
        let (guard, keeper) = script.hold().await;
        assert_eq!(guard.detach().await.unwrap_err().kind(), kind);
        keeper.await.unwrap();
        assert!(tries.contains(&script.count(Call::Detach)));
        assert_eq!(script.count(Call::Release), 0);
    }
}
