//! Breaks locks on real servers, judges what happened, and draws it.
#![cfg(target_os = "linux")]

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
