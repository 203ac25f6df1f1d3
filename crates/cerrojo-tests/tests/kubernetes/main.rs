//! The store in Kubernetes: the conformance suite on a real API server, and what is peculiar to Leases.

mod access;
mod client_go;
mod faults;
mod objects;
mod requests;
mod site;
mod suite;

use std::process::ExitCode;

use cerrojo_tests::Group;

fn main() -> ExitCode {
    suite::set_ups().run_with(|| {
        let leases = [client_go::tests(), requests::tests(), objects::tests()];
        vec![
            Group::waiting("faults", faults::tests()),
            Group::waiting("access", access::tests()),
            Group::waiting("leases", leases.into_iter().flatten()),
        ]
    })
}
