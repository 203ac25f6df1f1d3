//! The example for an API that knows no token does what its page says.

#[path = "../../examples/outside_api.rs"]
#[expect(dead_code, reason = "the tests need no `main`")]
mod example;

use std::sync::{
    Arc,
    atomic::{AtomicU32, Ordering},
};

use axum::{Router, routing::post};
use cerrojo::{Break, ErrorKind, FencedLocker, backend::memory::Memory};
use cerrojo_tests::{Group, Outcome, eventually, test, ttl};
use hyper::StatusCode;

use self::example::{Charges, Payments, start, unreliable_api};

pub(crate) fn group() -> Group {
    let tests = [
        test("retries_of_one_holder_charge_once_and_the_next_holder_again", retries),
        test("an_open_circuit_and_a_short_lease_send_nothing", circuit),
        test("a_lost_lease_ends_a_call_that_hangs", loss),
    ];
    Group::waiting("outside_api", tests)
}

/// An API that counts its requests, and answers each with this.
async fn counting<F: Future<Output = StatusCode> + Send + 'static>(
    answer: fn() -> F,
) -> Outcome<(Payments, Arc<AtomicU32>)> {
    let requests = Arc::<AtomicU32>::default();
    let counter = Arc::clone(&requests);
    let handler = move || {
        counter.fetch_add(1, Ordering::Relaxed);
        answer()
    };
    Ok((Payments::at(start(Router::new().route("/", post(handler))).await?), requests))
}

async fn retries() -> Outcome {
    let (locks, charges) = (FencedLocker::new(Memory::new()), Charges::default());
    let payments = Payments::at(start(unreliable_api(Arc::clone(&charges))).await?);
    for holders in 1..=2 {
        let guard = locks.acquire("invoice").await?;
        payments.charge(&guard, 42).await?;
        guard.release().await?;
        assert_eq!(charges.lock().unwrap().len(), holders);
    }
    Ok(())
}

async fn circuit() -> Outcome {
    let locks = FencedLocker::new(Memory::new());
    let (payments, requests) = counting(|| async { StatusCode::BAD_GATEWAY }).await?;
    let short = locks.acquire("short").ttl(ttl(2_000)).await?;
    assert!(payments.charge(&short, 1).await.is_err());
    assert_eq!(requests.load(Ordering::Relaxed), 0);
    let guard = locks.acquire("invoice").await?;
    assert!(payments.charge(&guard, 1).await.unwrap_err().to_string().starts_with("no answer"));
    for wanted in ["the invoice may or may not be charged", "nothing was sent"] {
        let error = payments.charge(&guard, 2).await.unwrap_err();
        assert_eq!(error.to_string(), format!("the circuit is open: {wanted}"));
    }
    assert_eq!(requests.load(Ordering::Relaxed), 5);
    Ok(())
}

async fn loss() -> Outcome {
    let locks = FencedLocker::new(Memory::new());
    let (payments, requests) = counting(std::future::pending).await?;
    let guard = locks.acquire("invoice").ttl(ttl(9_000)).await?;
    let breaking = async {
        eventually("the call has come", || Ok(requests.load(Ordering::Relaxed) > 0)).await?;
        Outcome::Ok(locks.break_lock(guard.name(), Break::Now).await?)
    };
    let (charged, broken) = tokio::join!(payments.charge(&guard, 1), breaking);
    broken?;
    assert_eq!(charged.unwrap_err().downcast::<cerrojo::Error>()?.kind(), ErrorKind::Lost);
    Ok(())
}
