//! How often `run` waits for its store before the job starts.

use cerrojo_testbed::{Proxy, steady_round_trips};
use cerrojo_tests::LONG;
use futures_util::FutureExt;

use crate::world::World;

/// `path` leads from `world` to its store.
#[track_caller]
pub(crate) fn assert_job_starts_after(expected: u32, path: &Proxy, world: &World) {
    let mut counts = Vec::new();
    let steady = steady_round_trips(expected, || {
        // The server's end of an earlier connection would count as a reply.
        path.await_counts(LONG, |counts| counts.connections_open == 0).unwrap();
        let name = format!("x{}", counts.len());
        // The job is slow to start, as on a busy machine. Meanwhile a client of etcd begins to watch its session.
        let script = format!("sleep 0.1; touch {name}; while [ -e {name} ]; do sleep 0.02; done");
        let counting = path.count_round_trips_expecting(expected).unwrap();
        let runner = world.start_script(&[&name], &script);
        world.await_file(&name);
        let count = counting.stop().unwrap();
        world.leave(&name, runner);
        counts.push(count);
        std::future::ready(count)
    });
    assert_eq!(steady.now_or_never(), Some(expected), "{counts:?}");
}
