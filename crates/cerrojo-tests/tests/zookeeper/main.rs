//! The ZooKeeper store on real servers: the conformance suite, and the tests that are peculiar to this store.

mod faults;
mod locks;
mod suite;

use std::process::ExitCode;

use cerrojo_tests::{child::child_main, consensus};

fn main() -> ExitCode {
    child_main(consensus::play::<faults::site::TestedZooKeeper>)
        .unwrap_or_else(|| suite::set_ups().run_with(|| vec![faults::group(), locks::group()]))
}
