//! A program against the public API as it was first released, all of it. Where it does not compile or work any more, the library is wrong: see
//! CONTRIBUTING.md before you edit it.
#![cfg(target_os = "linux")]
#![allow(clippy::unwrap_used, reason = "a failed step fails the test")]

mod data;
mod fences;
mod locks;
mod sessions;
mod stores;
mod suite;
mod values;
