//! The real binary on real stores, each in a folder of its own.
#![allow(
    clippy::disallowed_methods,
    reason = "a test that watches other processes polls, and its own clock decides nothing"
)]
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::indexing_slicing,
    reason = "tests"
)]
#![cfg(target_os = "linux")]

mod background_holder;
mod exit_codes;
mod fence;
mod fence_log;
mod inspect;
mod lab;
mod lead;
mod loss;
mod machines;
mod nested;
mod once;
mod run;
mod scripts;
mod several;
mod shares;
mod signals;
mod snapshots;
mod store;
mod streams;
mod waiting;
#[allow(dead_code, reason = "each test target uses a part")]
mod world;
