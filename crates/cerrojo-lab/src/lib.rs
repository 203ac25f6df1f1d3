//! Breaks locks on real servers, judges what happened, and draws it.
#![cfg(target_os = "linux")]

#[doc(hidden)]
pub mod commands;
pub mod history;
mod interrupt;
pub mod judge;
pub mod servers;
mod stage;
mod storage;
mod terminal;
