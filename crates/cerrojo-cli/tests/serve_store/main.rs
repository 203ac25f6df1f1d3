//! The store `http://` on a real `cerrojo serve`: the conformance suite, and the faults of the server and of the way to it.

mod balancer;
mod connecting;
mod faults;
mod older;
mod site;
mod slow_store;
mod suite;

use std::process::ExitCode;

fn main() -> ExitCode {
    suite::set_ups().run_with(|| {
        vec![
            balancer::group(),
            slow_store::group(),
            faults::group(),
            connecting::group(),
            older::group(),
        ]
    })
}
