//! A transaction that holds a lock's row stops the calls for that name alone. So a test can stop a run between two names.

use std::thread;

use super::{Servers, Site};
use crate::{
    common::Tests,
    world::{answer, eventually},
};

pub(crate) const TESTS: Tests<Servers> =
    &[("a_name_broken_just_after_its_minimum_hold_began_is_released", break_after_the_renewal)];

/// Does `work` while another session holds the row of `name`.
fn with_busy_row(site: &Site, name: &str, work: impl FnOnce()) {
    let sleeps = format!("wait_event = 'PgSleep' AND application_name = '{}'", site.schema);
    let hold = format!(
        "SET application_name = '{0}'; BEGIN;
         SELECT FROM {0}.lock WHERE name = '{name}' FOR UPDATE; SELECT pg_sleep(50)",
        site.schema
    );
    thread::scope(|scope| {
        scope.spawn(|| site.server.superuser_sql(&hold));
        let count = format!("SELECT count(*) FROM pg_stat_activity WHERE {sleeps}");
        eventually("the row is busy", || site.sql(&count) == "1");
        work();
        assert_eq!(site.server.terminate_backends(&sleeps).unwrap(), 1);
    });
}

/// The store keeps a broken lease until its end, which the renewal has just moved by ten minutes.
fn break_after_the_renewal(servers: &Servers) {
    let site = servers.store();
    let world = &site.world;
    let runner = world.enter("in", &["x", "-a", "y", "--ttl", "15s", "--hold-at-least", "10m"]);
    with_busy_row(&site, "y", || {
        world.let_go();
        let ends_in_ms = || answer(&world.run(&["show", "x", "--json"]))["ends_in_ms"].as_u64();
        eventually("the hold of `x` begins", || ends_in_ms() > Some(300_000));
        world.run(&["break", "x", "--yes"]).assert_code(0);
        eventually("the runner notices the break", || runner.said().contains("lost"));
    });
    runner.finish().assert_code(79);
    assert_eq!(["x", "y"].map(|name| world.attempt(&[name])), [0, 0]);
}
