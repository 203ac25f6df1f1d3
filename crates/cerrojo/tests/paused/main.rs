//! A user's tests may pause Tokio's time. Then every wait of a lock is over at once.
#![cfg(test)]

mod passing;
mod shares;

use std::time::Duration;

use cerrojo::{
    ErrorKind, Instant, LeaseState, Locker, Once, Outcome, Ttl, Wait, backend::memory::Memory,
};

const MINUTE: Duration = Duration::from_secs(60);

/// Whether the test has taken less than a minute of real time.
fn at_once(start: std::time::Instant) -> bool {
    start.elapsed() < MINUTE
}

#[expect(clippy::disallowed_methods, reason = "the real time is what is measured")]
fn real_time() -> std::time::Instant {
    std::time::Instant::now()
}

#[tokio::test(start_paused = true)]
async fn a_wait_of_an_hour_times_out_at_once() {
    let start = real_time();
    let (store, hour) = (Memory::new(), MINUTE * 60);
    let held = Locker::new(store.clone()).acquire("job").await.unwrap();
    let waited_from = Instant::now();
    let refused = Locker::new(store).acquire("job").wait(hour).await.unwrap_err();
    assert_eq!(refused.kind(), ErrorKind::Contended);
    assert!(Instant::now().since(waited_from) >= hour);
    assert_eq!(held.state(), LeaseState::Held);
    assert!(held.renewals() > 100, "{} renewals", held.renewals());
    assert!(at_once(start));
}

#[tokio::test(start_paused = true)]
async fn a_lease_is_lost_when_the_store_is_away() {
    let start = real_time();
    let store = Memory::new();
    let held = Locker::new(store.clone()).acquire("job").ttl(Ttl::MAX).await.unwrap();
    let away = store.interrupt();
    held.lost().await;
    assert_eq!(held.run(async {}).await.unwrap_err().kind(), ErrorKind::Lost);
    drop(away);
    assert!(at_once(start));
}

#[tokio::test(start_paused = true)]
async fn a_delayed_call_reports_the_state_after_the_delay() {
    let store = Memory::new();
    let locks = Locker::new(store.clone());
    let ttl = Ttl::secs(1).unwrap();
    locks.acquire("job").ttl(ttl).await.unwrap().detach().await.unwrap();
    let away = store.interrupt();
    let name = "job".parse().unwrap();
    let (holder, ()) = tokio::join!(locks.holder(&name), async {
        cerrojo::clock::sleep(ttl.get() * 2).await;
        drop(away);
    });
    assert_eq!(holder.unwrap(), None);
}

#[tokio::test(start_paused = true)]
async fn a_lease_ends_when_the_time_is_moved_on() {
    let held = Locker::new(Memory::new()).acquire("job").await.unwrap();
    cerrojo::clock::sleep(MINUTE).await;
    assert_eq!(held.state(), LeaseState::Held);
    // All at once, so that nobody could renew meanwhile.
    tokio::time::advance(MINUTE).await;
    assert_eq!(held.state(), LeaseState::Lost);
}

#[tokio::test]
async fn a_test_that_does_not_pause_has_the_real_time() {
    let start = Instant::now();
    let length = Duration::from_millis(50);
    cerrojo::clock::sleep(length).await;
    let slept = Instant::now().since(start);
    assert!(slept >= length && slept < MINUTE, "{slept:?}");
}

// Proves: progress
#[cfg(feature = "conformance")]
#[tokio::test(start_paused = true)]
async fn a_short_wait_is_not_refused_because_of_an_own_release_whose_answer_was_lost() {
    use cerrojo::conformance::{Call, Fault, Faulty};

    let (store, faults) = Faulty::new(Memory::new());
    let locks = Locker::new(store);
    faults.keep(Call::Release, Fault::LosesReply);
    locks.acquire("job").await.unwrap().release().await.unwrap_err();
    let again = locks.acquire("job").wait(Duration::from_millis(40)).await.unwrap();
    assert_eq!(again.state(), LeaseState::Held);
}

/// The short wait for the holder's record must not go on. An outage at its end would send the standby away.
#[tokio::test(start_paused = true)]
async fn a_standby_takes_up_its_long_wait_as_soon_as_the_run_is_recorded() {
    let (locker, once) = (Locker::new(Memory::new()), Once::per(MINUTE * 60 * 24 * 3_650).unwrap());
    let steps = locker.once("job", &once).retries(1).steps().unwrap();
    let acquire = async |wait| match wait {
        Wait::Until(end) if end.instant() < Instant::now() + MINUTE => {
            drop(locker.once("job", &once).run(async |_, _| Err::<(), _>("failed")).await?);
            std::future::pending().await
        }
        _ => Ok(()),
    };
    let outcome = cerrojo::clock::within(MINUTE / 10, Box::pin(steps.acquire(acquire))).await;
    assert!(matches!(outcome, Ok(Ok(Outcome::Ran(())))));
}
