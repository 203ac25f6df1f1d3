//! A program ends with many locks in a distant store. One after the other, their releases would take far too long.

use cerrojo::{AnyGuard, Result};
use cerrojo_testbed::Direction;
use cerrojo_tests::{Outcome, millis, runtime, ttl};
use futures_util::future::try_join_all;
use libtest_mimic::Trial;
use tokio::runtime::Runtime;

use crate::site::{ENDLESS_MS, behind_proxy, connect, on};

const GUARDS: usize = 300;

pub(crate) fn tests() -> Vec<Trial> {
    // Proves: clean-up
    let name = "the_end_of_a_runtime_releases_all_its_locks_together";
    on(name, &["postgres", "redis"], all_are_released)
}

fn all_are_released(url: &str) -> Outcome {
    let (proxy, by_proxy) = behind_proxy(url)?;
    proxy.delay(Direction::ToServer, millis(15))?;
    let observer = runtime();
    let others = observer.block_on(connect(url))?;
    for (place, end) in [("main", in_main as End), ("tasks", in_tasks), ("outside", outside)] {
        let runtime = runtime();
        let guards = runtime.block_on(acquire(&by_proxy, place))?;
        end(runtime, guards);
        // The program would be gone now.
        proxy.hold(Direction::ToServer)?;
        let left = observer.block_on(others.list(None, GUARDS))?.len();
        assert_eq!(left, 0, "locks are left of guards in: {place}");
        proxy.flow(Direction::ToServer)?;
        proxy.delay(Direction::ToServer, millis(15))?;
    }
    Ok(())
}

async fn acquire(url: &str, prefix: &str) -> Result<Vec<AnyGuard>> {
    let locks = connect(url).await?;
    let one = |number| locks.acquire(format!("{prefix}/{number}")).ttl(ttl(ENDLESS_MS));
    try_join_all((0..GUARDS).map(|number| one(number).into_future())).await
}

type End = fn(Runtime, Vec<AnyGuard>);

fn in_main(runtime: Runtime, guards: Vec<AnyGuard>) {
    drop((guards, runtime));
}

#[allow(clippy::needless_pass_by_value, reason = "it ends the runtime")]
fn in_tasks(runtime: Runtime, guards: Vec<AnyGuard>) {
    for guard in guards {
        runtime.spawn(async move { guard.lost().await });
    }
}

fn outside(runtime: Runtime, guards: Vec<AnyGuard>) {
    drop((runtime, guards));
}
