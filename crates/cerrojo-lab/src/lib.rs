//! Breaks locks on real servers, judges what happened, and draws it.
//!
//! The program `cerrojo-lab` is described in `docs/lab.md`. Its judge is the crate `cerrojo-judge`.
#![cfg(target_os = "linux")]

mod blocking;
mod client;
#[doc(hidden)]
pub mod commands;
mod interrupt;
pub mod models;
pub mod report;
mod scenarios;
pub mod servers;
mod stage;
mod storage;
mod terminal;
mod torture;
mod verdicts;

pub use cerrojo_judge::{history, judge};
