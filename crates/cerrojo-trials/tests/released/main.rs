//! A program against the public API as it was first released, all of it. It is never edited: where it does not compile or work any more, the library is wrong.
#![cfg(target_os = "linux")]
#![allow(clippy::unwrap_used, reason = "a failed step fails the test")]

mod data;
mod fences;
mod locks;
mod sessions;
mod stores;
mod suite;
mod values;
