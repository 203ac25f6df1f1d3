//! The PostgreSQL store on real servers: the conformance suite, and the tests that are peculiar to this store.

mod faults;
mod fence;
mod grants;
mod guarded;
mod queue;
mod server;
mod suite;

use std::process::ExitCode;

use cerrojo_tests::{child::child_main, waiter_process, warnings};

fn main() -> ExitCode {
    child_main(play).unwrap_or_else(|| {
        suite::set_ups().run_with(|| {
            warnings::prepare();
            vec![faults::group(), queue::group(), grants::group(), guarded::group(), fence::group()]
        })
    })
}

fn play(role: &str, url: &str, more: &[&str]) -> cerrojo::Result<()> {
    match role {
        waiter_process::ROLE => queue::play(url),
        "talk" => faults::clocks::play(role, url, more),
        _ => guarded::processes::play(role, url, more),
    }
}
