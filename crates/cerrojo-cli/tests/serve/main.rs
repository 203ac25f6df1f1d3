//! The real `cerrojo serve` does what docs/server.md and the pages on its protocol and operations say.
#![allow(clippy::disallowed_methods, reason = "a test that watches other processes polls")]
#![allow(clippy::unwrap_used, clippy::panic, clippy::indexing_slicing, reason = "tests")]
#![cfg(target_os = "linux")]

mod access;
mod bad_input;
mod crowd;
mod events;
mod hold;
mod http2;
mod jobs;
mod lifecycle;
mod limits;
mod manual;
mod monitoring;
mod openapi;
mod protocol;
mod proxies;
mod rotation;
mod series;
mod shares;
mod stores;
mod support;
mod tls;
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
        lifecycle::tests(),
        access::tests(),
        tls::tests(),
        bad_input::tests(),
        http2::tests(),
        jobs::tests(),
        monitoring::tests(),
        manual::tests(),
        protocol::tests(),
        waiting::tests(),
    ];
    // In a debug build, 10,000 waiters need half a core. With less, the server's calls to its store time out.
    let crowds = Group::busy("crowd", crowd::tests(), 1);
    cerrojo_tests::run([Group::busy("server", groups.into_iter().flatten(), 8), crowds])
}
