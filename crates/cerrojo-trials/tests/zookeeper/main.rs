//! The ZooKeeper store on real servers: the conformance suite, and the trials that are peculiar to this store.

mod faults;
mod locks;
mod suite;

use std::process::ExitCode;

use cerrojo_trials::{child::child_main, consensus};

fn main() -> ExitCode {
    child_main(consensus::play::<faults::site::TestedZooKeeper>)
        .unwrap_or_else(|| suite::set_ups().run_with(|| vec![faults::theme(), locks::theme()]))
}
