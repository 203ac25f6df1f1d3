//! The real `cerrojo serve` does what docs/server.md and the pages on its protocol, access and operations say.
#![allow(clippy::disallowed_methods, reason = "a test that watches other processes polls")]
#![allow(clippy::unwrap_used, clippy::panic, clippy::indexing_slicing, reason = "tests")]
#![cfg(target_os = "linux")]

mod access;
mod bad_input;
mod crowd;
mod events;
mod health;
mod hold;
mod http2;
mod limits;
mod log;
mod manual;
mod metrics;
mod openapi;
mod protocol;
mod proxies;
mod retries;
mod rig;
mod rotation;
mod series;
mod shares;
mod shutdown;
mod stores;
mod tls;
mod tokens_file;
mod waiting;

use std::process::ExitCode;

use libtest_mimic::Arguments;

fn main() -> ExitCode {
    cerrojo_testbed::sweep_at_exit().unwrap();
    let mut arguments = Arguments::from_args();
    // Most of a trial is waiting.
    arguments.test_threads.get_or_insert(8);
    // The slow ones start first.
    let themes = [
        openapi::trials(),
        events::trials(),
        stores::trials(),
        series::trials(),
        proxies::trials(),
        shares::trials(),
        rotation::trials(),
        hold::trials(),
        limits::trials(),
        health::trials(),
        tokens_file::trials(),
        tls::trials(),
        shutdown::trials(),
        crowd::trials(),
        access::trials(),
        bad_input::trials(),
        http2::trials(),
        log::trials(),
        manual::trials(),
        metrics::trials(),
        protocol::trials(),
        retries::trials(),
        waiting::trials(),
    ];
    libtest_mimic::run(&arguments, themes.into_iter().flatten().collect()).exit_code()
}
