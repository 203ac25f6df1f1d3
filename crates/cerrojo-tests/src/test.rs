//! Turns an async function into a test, with a runtime and a time limit.

use std::{future::Future, io, sync::Arc, time::Duration};

use cerrojo::clock;
use cerrojo_testbed::Shared;
use libtest_mimic::{Failed, Trial};

use crate::admission::Admission;

/// No test takes longer.
const TEST_LIMIT: Duration = Duration::from_secs(600);

pub type Outcome<T = ()> = std::result::Result<T, Failed>;

pub fn test<F: Future<Output = Outcome>>(
    name: &str,
    proof: impl FnOnce() -> F + Send + 'static,
) -> Trial {
    Trial::test(name, move || {
        let _admission = Admission::wait();
        runtime().block_on(bounded(proof()))
    })
}

/// A test on servers that others use too, which the first that wants them starts.
pub fn test_on<S: Send + Sync + 'static, W: Future<Output = Outcome>>(
    servers: &Arc<Shared<S>>,
    name: &str,
    start: fn() -> io::Result<S>,
    proof: impl FnOnce(Arc<S>) -> W + Send + 'static,
) -> Trial {
    let servers = Arc::clone(servers);
    Trial::test(name, move || {
        let running = servers.get_or_start(start)?;
        let _admission = Admission::wait();
        runtime().block_on(bounded(proof(running)))
    })
}

pub async fn bounded(proof: impl Future<Output = Outcome>) -> Outcome {
    clock::within(TEST_LIMIT, proof).await?
}

/// A runtime whose keepers run while the test itself blocks.
pub fn runtime() -> tokio::runtime::Runtime {
    tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap()
}

/// Whether `cargo xtask long` runs this program.
pub fn is_long() -> bool {
    std::env::var_os("CERROJO_TEST_LONG").is_some()
}

/// How many rounds: the short form, or the long one with `CERROJO_TEST_LONG`.
pub fn rounds<T>(short: T, long: T) -> T {
    if is_long() { long } else { short }
}
