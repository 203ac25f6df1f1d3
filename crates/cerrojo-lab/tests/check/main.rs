//! The judge's rules on small histories, the recorder, and the command `check`.
#![cfg(test)]

mod command;
mod progress;
mod recorder;
mod rules;
mod script;
mod shares;
