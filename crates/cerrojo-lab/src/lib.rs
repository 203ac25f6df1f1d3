//! Breaks locks on real servers, judges what happened, and draws it.
//!
//! The program `cerrojo-lab` is described in `docs/lab.md`. A test can also call the judge itself:
//!
//! ```
//! use cerrojo_lab::{history::History, judge::{LIMIT, Ruling, judge}};
//!
//! let history = History::parse(r#"
//!     {"event":"sure","at_ns":0,"client":"ann","name":"job","owner":"a1","until_ns":10}
//!     {"event":"sure","at_ns":9,"client":"bob","name":"job","owner":"b1","until_ns":20}
//! "#)?;
//! assert_eq!(judge(&history, LIMIT).belief.ruling(), Ruling::Violated);
//! # Ok::<(), cerrojo_lab::history::BadHistory>(())
//! ```
#![cfg(target_os = "linux")]

mod blocking;
mod client;
#[doc(hidden)]
pub mod commands;
pub mod history;
mod interrupt;
pub mod judge;
pub mod models;
pub mod report;
mod scenarios;
pub mod servers;
mod stage;
mod storage;
mod terminal;
mod torture;
