//! The store in a bucket and the fence for objects: the conformance suite on five set-ups, and what is peculiar to object stores.

mod clocks;
mod costs;
mod credentials;
mod faults;
mod fence;
mod property;
mod setting_up;
mod site;
mod suite;

use std::process::ExitCode;

fn main() -> ExitCode {
    suite::set_ups().run_with(|| {
        let servers = site::Servers::default();
        let all =
            [faults::trials, fence::trials, setting_up::trials, costs::trials, credentials::trials];
        let quick = all.into_iter().flat_map(|trials| trials(&servers));
        let slow = clocks::trials().into_iter().chain(property::trials(&servers));
        vec![cerrojo_trials::Theme::waiting("requests", slow.chain(quick))]
    })
}
