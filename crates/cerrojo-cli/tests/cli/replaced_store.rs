//! A short job deletes the folder of its own store, as a mirror with deletion does. Only its release reveals that.

use crate::world::World;

#[track_caller]
fn the_first_run_reports_a_loss(scheme: &str) {
    let place = tempfile::tempdir().unwrap();
    let folder = place.path().join("store");
    let world = World::on(format!("{scheme}{}", folder.display()));
    let first = world.enter("first", &["x", "--ttl", "10m"]);
    std::fs::remove_dir_all(folder).unwrap();
    let second = world.enter("second", &["x", "--ttl", "10m"]);
    std::fs::remove_file(world.path("first")).unwrap();
    let first = first.finish();
    first.assert_code(79);
    assert!(!first.stderr.contains("retried"), "{first:?}");
    world.leave("second", second);
}

#[test]
fn a_release_that_finds_the_local_store_replaced_is_a_loss() {
    the_first_run_reports_a_loss("local:");
}

#[cfg(feature = "object-store")]
#[test]
fn a_release_that_finds_the_store_in_a_folder_replaced_is_a_loss() {
    the_first_run_reports_a_loss("file://");
}
