//! Every fence of the library passes the public suite. Then come the tests of what is special to Redis, triggers and HTTP.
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
    let own = [redis::group(), trigger::group(), http::group(), outside_api::group()];
    cerrojo_tests::run(own.into_iter().chain(suite::groups()))
}
