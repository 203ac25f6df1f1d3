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
            balancer::theme(),
            slow_store::theme(),
            faults::theme(),
            connecting::theme(),
            older::theme(),
        ]
    })
}
