//! A runtime with one thread stands still between two calls of `block_on`, and so do its keeper and its connections.

use cerrojo::{ErrorKind, clock};
use cerrojo_tests::{LONG, Outcome, check_error, runtime, ttl};
use libtest_mimic::Trial;
use tokio::{runtime::Builder, sync::oneshot};

use crate::site::{ENDLESS_MS, connect, on, one_thread};

const KINDS: &[ErrorKind] = &[ErrorKind::Unavailable, ErrorKind::Indeterminate];

pub(crate) fn tests() -> Vec<Trial> {
    let tests = [
        // Proves: time-limits
        on("a_release_ends_although_the_runtime_of_its_guard_is_idle", &["local"], release),
        on(
            "a_call_works_or_names_the_idle_runtime_that_opened_the_store",
            &["postgres", "mysql", "kubernetes"],
            calls,
        ),
    ];
    tests.into_iter().flatten().collect()
}

fn release(url: &str) -> Outcome {
    let idle = one_thread();
    let locks = idle.block_on(connect(url))?;
    let guard = idle.block_on(locks.acquire("job").ttl(ttl(ENDLESS_MS)).into_future())?;
    let (without_timers, (reply, answer)) =
        (Builder::new_current_thread().build()?, oneshot::channel());
    std::thread::spawn(move || drop(reply.send(without_timers.block_on(guard.release()))));
    let released = runtime().block_on(async { clock::within(LONG, answer).await })??;
    check_error(&released.unwrap_err(), &[ErrorKind::Indeterminate], &["runtime", "idle"])?;
    // The release goes on when the runtime does.
    Ok(idle.block_on(async { locks.acquire("job").wait(LONG).await?.release().await })?)
}

fn calls(url: &str) -> Outcome {
    let idle = one_thread();
    let separator = if url.contains('?') { '&' } else { '?' };
    let locks = idle.block_on(connect(&format!("{url}{separator}call_limit_ms=1000")))?;
    let answers = runtime().block_on(async {
        let (acquired, shown) =
            tokio::join!(locks.try_acquire("job"), async { locks.holder(&"job".parse()?).await });
        [acquired.err(), shown.err()]
    });
    answers.iter().flatten().try_for_each(|error| check_error(error, KINDS, &["runtime", "idle"]))
}
