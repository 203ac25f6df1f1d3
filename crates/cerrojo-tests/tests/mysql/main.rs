//! The store in MySQL and MariaDB: the conformance suite on a real server, and what is peculiar to this store and its fences.

mod access;
mod clusters;
mod costs;
mod faults;
mod fence;
mod guarded;
mod rows;
mod settings;
mod site;
mod suite;

use std::process::ExitCode;

use cerrojo_tests::Group;

fn main() -> ExitCode {
    cerrojo_tests::warnings::prepare();
    suite::set_ups().run_with(|| {
        vec![
            Group::waiting("clusters", clusters::tests()),
            Group::waiting("faults", faults::tests()),
            Group::waiting("access", [access::tests(), settings::tests()].into_iter().flatten()),
            Group::waiting("data", [guarded::tests(), fence::tests()].into_iter().flatten()),
            Group::waiting("rows", [rows::tests(), costs::tests()].into_iter().flatten()),
        ]
    })
}
