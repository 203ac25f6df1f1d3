//! Every order of a few events in the life of a lease: whatever comes when, it ends once and leaves nothing.

use std::{pin::pin, sync::Arc, task::Poll};

use super::script::{Answer, Call, Fails, Hangs, Script, Works, WorksAfter, millis, name, secs};
use crate::{
    ApproximateGuard, ErrorKind, LeaseState, LostSignal,
    clock::{self, Instant},
    keeper::queue::Queue,
    spi::Wait,
};

/// An event during a hold.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Event {
    /// A renewal falls due. It takes a second, so that whatever follows comes while it is under way.
    Due,
    /// A while passes.
    Pause,
    /// From now on renewals are answered like this.
    Store(Answer),
    SessionEnds,
}

/// How the guard ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum End {
    Released,
    /// The call is dropped before its answer.
    ReleaseBegun,
    Dropped,
    Detached,
}

const EVENTS: [Event; 6] = [
    Event::Due,
    Event::Pause,
    Event::Store(Fails(ErrorKind::Unavailable)),
    Event::Store(Fails(ErrorKind::Lost)),
    Event::Store(Hangs),
    Event::SessionEnds,
];
const ENDS: [End; 4] = [End::Released, End::ReleaseBegun, End::Dropped, End::Detached];
const LENGTH: u32 = 3;

async fn happens(event: Event, script: &Script) {
    match event {
        Event::Due => clock::sleep(secs(10) + millis(100)).await,
        Event::Pause => clock::sleep(millis(700)).await,
        Event::Store(answer) => drop(script.plan(Call::Renew, [answer])),
        Event::SessionEnds => script.session.cancel(),
    }
}

async fn ends(end: End, guard: ApproximateGuard) {
    match end {
        End::Released => drop(guard.release().await),
        End::Dropped => drop(guard),
        End::Detached => drop(guard.detach().await),
        End::ReleaseBegun => {
            let mut release = pin!(guard.release());
            std::future::poll_fn(|context| {
                drop(release.as_mut().poll(context));
                Poll::Ready(())
            })
            .await;
        }
    }
}

/// Once lost or released it is never held again.
async fn follow(signal: LostSignal) {
    let mut known = signal.valid_until();
    while known.is_some() {
        known = signal.valid_until_changes(known).await;
    }
    let last = signal.state();
    clock::sleep(secs(60)).await;
    assert_eq!(signal.state(), last);
}

async fn lives(script: Script, events: &[Event], end: End) {
    script.plan(Call::Renew, [WorksAfter(secs(1))]).plan(Call::Release, [WorksAfter(millis(50))]);
    let queue = Arc::new(Queue::default());
    let slot = queue.slot(&name(), crate::Share::Exclusive).await;
    let (settled, answer) = script.serve(Wait::Forever, Some(slot));
    let guard = answer.await.unwrap().unwrap();
    let (signal, follower) = (guard.signal(), tokio::spawn(follow(guard.signal())));
    for event in events {
        happens(*event, &script).await;
    }
    let was_lost = guard.state() == LeaseState::Lost;
    script.plan(Call::Renew, [Works]);
    ends(end, guard).await;
    let all = clock::within(secs(40), settled).await;
    assert!(all.is_ok(), "something of it is left");
    assert!(
        clock::within(secs(0), queue.slot(&name(), crate::Share::Exclusive)).await.is_ok(),
        "the slot is not passed on"
    );
    let releases = script.times_of(Call::Release);
    let is_left_standing = end == End::Detached && !was_lost;
    assert!(releases.len() <= 1 && (is_left_standing || releases.len() == 1), "{releases:?}");
    let last_renewal = script.times_of(Call::Renew).into_iter().max();
    assert!(last_renewal <= releases.first().copied().or(Some(Instant::now())));
    let expected = if was_lost { LeaseState::Lost } else { LeaseState::Released };
    assert_eq!(signal.state(), expected);
    follower.await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn in_any_order_of_events_a_lease_ends_once_and_leaves_nothing() {
    in_all_orders(Script::new).await;
}

#[tokio::test(start_paused = true)]
async fn in_any_order_of_events_a_handed_over_lease_ends_once_and_leaves_nothing() {
    in_all_orders(Script::handing_over).await;
}

async fn in_all_orders(script: fn() -> Script) {
    for number in 0..EVENTS.len().pow(LENGTH) {
        let digit = |place| number / EVENTS.len().pow(place) % EVENTS.len();
        let events: Vec<_> = (0..LENGTH).map(|place| EVENTS[digit(place)]).collect();
        for end in ENDS {
            let (script, order) = (script(), events.clone());
            let lived = tokio::spawn(async move { lives(script, &order, end).await });
            assert!(lived.await.is_ok(), "{events:?}, {end:?}");
        }
    }
}
