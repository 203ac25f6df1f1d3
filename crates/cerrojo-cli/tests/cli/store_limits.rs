//! Options that a store without a server cannot honour.

use crate::world::World;

#[track_caller]
fn assert_refused(world: &World, options: &[&str], advice: &str) {
    let run = world.run_script(options, "touch ran");
    run.assert_code(69);
    assert!(run.stderr.contains("--hold-at-least") && run.stderr.contains(advice), "{run:?}");
    assert!(!world.path("ran").exists());
}

#[test]
fn a_minimum_hold_in_memory_is_refused_before_the_job() {
    let world = World::on("memory:".to_owned());
    assert_refused(&world, &["x", "-q", "--hold-at-least", "5m"], "`local:`");
}

#[test]
#[cfg(feature = "object-store")]
fn a_minimum_hold_that_would_never_end_is_refused_before_the_job() {
    let folder = tempfile::tempdir().unwrap();
    let world = World::on(format!("file://{}?clock_margin_ms=off", folder.path().display()));
    assert_refused(&world, &["x", "-n", "--hold-at-least", "5m"], "clock_margin_ms");
    assert_refused(&world, &["x", "-w", "1m", "--hold-at-least", "5m"], "clock_margin_ms");
    world.run_script(&["x", "-w", "6m", "--hold-at-least", "5m"], "true").assert_code(0);
}
