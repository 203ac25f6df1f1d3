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
            Theme::waiting("faults", faults::trials()),
            Theme::waiting("leases", leases::trials()),
            Theme::waiting("lives", lives::trials()),
            Theme::waiting("shares", shares::trials()),
            Theme::waiting("kills", kills::trials()),
            Theme::waiting("power_loss", power_loss::trials()),
            Theme::busy("races", races::trials(), 2),
        ]
    })
}
