//! Every fence of the library passes the public suite. Then come the trials of what is special to Redis, triggers and HTTP.
#![cfg(target_os = "linux")]

mod http;
mod outside_api;
mod redis;
mod servers;
mod suite;
mod trigger;

use std::process::ExitCode;

fn main() -> ExitCode {
    if let Some(code) = suite::child_main() {
        return code;
    }
    let own = [redis::theme(), trigger::theme(), http::theme(), outside_api::theme()];
    cerrojo_trials::run(own.into_iter().chain(suite::themes()))
}
