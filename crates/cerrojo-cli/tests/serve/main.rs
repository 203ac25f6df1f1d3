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

use cerrojo_trials::Theme;

fn main() -> ExitCode {
    cerrojo_testbed::sweep_at_exit().unwrap();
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
    // In a debug build, 10,000 waiters need half a core. With less, the server's calls to its store time out.
    let crowds = Theme::busy("crowd", crowd::trials(), 1);
    cerrojo_trials::run([Theme::busy("server", themes.into_iter().flatten(), 8), crowds])
}
