//! Breaks locks on real servers, judges what happened, and draws it.
//!
//! The program `cerrojo-lab` is described in `docs/lab.md`. Its judge is the crate `cerrojo-judge`.
//!
//! | Module | Job |
//! |---|---|
//! | `commands` | the command line |
//! | `scenarios`, `client` | the scenarios, and the client processes that they direct |
//! | `torture` | random faults |
//! | `stage` | what each run has: a folder, a history, a storage, child processes |
//! | `storage` | the protected resource: counters behind a TCP port, with the library's `Fence` |
//! | `servers` | starts each kind of store, and forces faults on it |
//! | `models` | small models for stateright |
//! | `report`, `terminal` | a judged history as a page, a picture or text |
//! | `verdicts` | all verdicts in one form, and the lines that explain a violation |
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
