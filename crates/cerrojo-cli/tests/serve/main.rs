//! The real `cerrojo serve` does what docs/server.md and the pages on its protocol and operations say.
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

use cerrojo_tests::Group;

fn main() -> ExitCode {
    cerrojo_testbed::sweep_at_exit().unwrap();
    // The slow ones start first.
    let groups = [
        openapi::tests(),
        events::tests(),
        stores::tests(),
        series::tests(),
        proxies::tests(),
        shares::tests(),
        rotation::tests(),
        hold::tests(),
        limits::tests(),
        health::tests(),
        tokens_file::tests(),
        tls::tests(),
        shutdown::tests(),
        access::tests(),
        bad_input::tests(),
        http2::tests(),
        log::tests(),
        manual::tests(),
        metrics::tests(),
        protocol::tests(),
        retries::tests(),
        waiting::tests(),
    ];
    // In a debug build, 10,000 waiters need half a core. With less, the server's calls to its store time out.
    let crowds = Group::busy("crowd", crowd::tests(), 1);
    cerrojo_tests::run([Group::busy("server", groups.into_iter().flatten(), 8), crowds])
}
