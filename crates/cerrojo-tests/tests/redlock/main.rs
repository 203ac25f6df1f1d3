//! The Redlock store on real servers: the conformance suite, and the tests that are peculiar to this store.

mod faults;
mod suite;

use std::process::ExitCode;

use cerrojo_tests::{child::child_main, warnings};

fn main() -> ExitCode {
    child_main(faults::child::play).unwrap_or_else(|| {
        suite::set_ups().run_with(|| {
            warnings::prepare();
            vec![faults::group()]
        })
    })
}
