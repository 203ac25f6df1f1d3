//! A dropped guard or acquisition ends in the background, while its task goes on.

use std::time::Duration;

use cerrojo::{Share, Wait};
use cerrojo_tests::{Outcome, runtime};
use futures_util::FutureExt;
use libtest_mimic::Trial;

use crate::site::{connect, on};

pub(crate) fn tests() -> Vec<Trial> {
    let stores = &["local", "postgres", "redis"];
    // Proves: clean-up
    let name = "a_request_that_does_not_wait_is_not_refused_by_a_guard_that_was_dropped";
    let mut tests = on(name, stores, asks_again);
    // Proves: clean-up
    let name = "a_short_wait_is_not_refused_by_an_acquisition_that_was_dropped";
    tests.extend(on(name, stores, gives_up_and_asks_again));
    tests
}

fn asks_again(url: &str) -> Outcome {
    runtime().block_on(async {
        let locks = connect(url).await?;
        for round in 0..60 {
            let share = [Share::Exclusive, Share::Shared][round % 2];
            let guard = locks.acquire("job").share(share).await?;
            match round % 3 {
                0 => drop(guard.release().now_or_never()),
                _ => drop(guard),
            }
            let wait = if round % 5 == 0 { Duration::ZERO.into() } else { Wait::No };
            locks.acquire("job").wait(wait).await?.release().await?;
        }
        Ok(())
    })
}

fn gives_up_and_asks_again(url: &str) -> Outcome {
    runtime().block_on(async {
        let locks = connect(url).await?;
        for round in 0..60 {
            drop(locks.acquire("job").into_future().now_or_never());
            let wait = match round % 3 {
                0 => Wait::No,
                1 => Duration::ZERO.into(),
                _ => Duration::from_micros(round * 10).into(),
            };
            locks.acquire("job").wait(wait).await?.release().await?;
        }
        Ok(())
    })
}
