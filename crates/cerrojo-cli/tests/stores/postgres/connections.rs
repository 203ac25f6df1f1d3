//! Connections that cannot be made at once, or at all.

use std::process::Command;

use super::{Servers, Site};
use crate::{common::Tests, world::Running};

pub(crate) const TESTS: Tests<Servers> = &[
    ("more_jobs_than_there_are_connections_all_run", more_jobs_than_there_are_connections),
    ("a_user_without_a_name_is_asked_for_one_in_the_url", user_without_a_name),
];

/// As in a container that runs with an arbitrary user id.
fn user_without_a_name(servers: &Servers) {
    let site = servers.bare();
    let (_, server) = site.world.store().split_once('@').unwrap();
    let mut command = site.world.prepare(Command::new("unshare"));
    command.args(["--map-user=54321", env!("CARGO_BIN_EXE_cerrojo"), "ls"]);
    command.env("CERROJO_STORE", format!("postgres://{server}"));
    let run = Running::start(command).finish();
    run.assert_code(69);
    assert!(run.stderr.contains("the URL names no user"), "{run:?}");
}

fn more_jobs_than_there_are_connections(_: &Servers) {
    let site = Site::cramped(20);
    let job = |_| site.world.start_script(&["x", "-w", "50s"], "echo done >> log");
    let jobs: Vec<Running> = (0..15).map(job).collect();
    jobs.into_iter().for_each(|job| job.finish().assert_code(0));
    assert_eq!(site.world.read("log").lines().count(), 15);
}
