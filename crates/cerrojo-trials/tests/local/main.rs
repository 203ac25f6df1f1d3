//! The embedded store with real processes and disks: the conformance suite, and the trials that are peculiar to this store.

mod child;
mod faults;
mod kills;
mod leases;
mod list;
mod lives;
mod power_loss;
mod races;
mod shares;
mod suite;

use std::process::ExitCode;

use cerrojo_trials::{Theme, suite::Suite};

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().collect();
    if arguments.get(1).is_some_and(|first| first == "--child") {
        return child::role(&arguments[2..]);
    }
    Suite::new(&suite::LocalHarness, &[]).run_with(|| {
        vec![
            Theme::new("faults", faults::trials(), 4),
            Theme::new("kills", kills::trials(), 2),
            Theme::new("leases", leases::trials(), 4),
            Theme::new("lives", lives::trials(), 4),
            Theme::new("power_loss", power_loss::trials(), 2),
            Theme::new("races", races::trials(), 2),
            Theme::new("shares", shares::trials(), 4),
        ]
    })
}
