//! A server with too few connections for all waiters.

use crate::{
    served::Trials,
    servers::{Servers, Site},
    world::Running,
};

pub(crate) const TRIALS: Trials =
    &[("more_jobs_than_there_are_connections_all_run", more_jobs_than_there_are_connections)];

fn more_jobs_than_there_are_connections(_: &Servers) {
    let site = Site::cramped(20);
    let job = |_| site.world.start_script(&["x", "-w", "50s"], "echo done >> log");
    let jobs: Vec<Running> = (0..15).map(job).collect();
    jobs.into_iter().for_each(|job| job.finish().assert_code(0));
    assert_eq!(site.world.read("log").lines().count(), 15);
}
