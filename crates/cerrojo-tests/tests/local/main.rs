//! The stores that need no server: the conformance suite on each, and the embedded store's own tests, with real processes and disks.
//!
//! They are one program, because `cargo test` runs one program at a time and the suite waits for 40 s.

#[expect(dead_code, reason = "the example's `main` is not called here")]
#[path = "../../../cerrojo/examples/cas_store.rs"]
mod cas_store;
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
#[expect(dead_code, reason = "the example's `main` is not called here")]
#[path = "../../../cerrojo/examples/toy_store.rs"]
mod toy;
mod wake_ups;

use std::process::ExitCode;

use cerrojo::conformance::ErasedTwin;
use cerrojo_tests::{Group, suite::Suite};

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().collect();
    if arguments.get(1).is_some_and(|first| first == "--child") {
        return child::role(&arguments[2..]);
    }
    let stores = Suite::new(&suite::LocalHarness, &[])
        .other_store(suite::MemoryHarness)
        .other_store(ErasedTwin(suite::MemoryHarness))
        .other_store(toy::harness())
        .variant(&cas_store::harness());
    stores.run_with(|| {
        vec![
            Group::waiting("faults", faults::tests()),
            Group::waiting("leases", leases::tests()),
            Group::waiting("lives", lives::tests()),
            Group::waiting("shares", shares::tests()),
            Group::waiting("wake_ups", wake_ups::tests()),
            Group::waiting("kills", kills::tests()),
            Group::waiting("power_loss", power_loss::tests()),
            Group::busy("races", races::tests(), 2),
        ]
    })
}
