//! Turns functions into tests.

use cerrojo_testbed::Disk;
use libtest_mimic::{Failed, Trial};

pub(crate) type Proof = fn() -> std::result::Result<(), Failed>;

pub(crate) fn listed(tests: &[(&str, Proof)]) -> Vec<Trial> {
    tests.iter().map(|(name, proof)| Trial::test(*name, *proof)).collect()
}

/// The tests `on_disk` need a disk of their own. They are ignored where none can be mounted, unless `CERROJO_TEST_REQUIRE` is set.
pub(crate) fn listed_with_disk(tests: &[(&str, Proof)], on_disk: &[(&str, Proof)]) -> Vec<Trial> {
    let is_ignored = is_disk_missing();
    let on_disk = listed(on_disk).into_iter().map(|test| test.with_ignored_flag(is_ignored));
    listed(tests).into_iter().chain(on_disk).collect()
}

fn is_disk_missing() -> bool {
    let missing = Disk::unavailable();
    if let Some(why) = &missing {
        eprintln!("disk tests: {why}");
    }
    missing.is_some() && std::env::var_os("CERROJO_TEST_REQUIRE").is_none()
}
