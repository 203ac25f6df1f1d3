//! The store in a bucket and the fence for objects: the conformance suite on each kind of bucket, and what is peculiar to object stores.

mod answers;
mod clocks;
mod connections;
mod costs;
mod credentials;
mod faults;
mod fence;
mod property;
mod refresh;
mod rights;
mod setting_up;
mod site;
mod suite;

use std::process::ExitCode;

fn main() -> ExitCode {
    suite::set_ups().run_with(|| {
        let servers = site::Servers::default();
        let all = [
            faults::tests,
            fence::tests,
            setting_up::tests,
            connections::tests,
            costs::tests,
            credentials::tests,
            answers::tests,
            answers::listing_tests,
            rights::tests,
        ];
        let quick = all.into_iter().flat_map(|tests| tests(&servers));
        let slow = refresh::tests(&servers)
            .into_iter()
            .chain(clocks::tests())
            .chain(property::tests(&servers));
        vec![cerrojo_tests::Group::waiting("requests", slow.chain(quick))]
    })
}
