//! The command line of `cerrojo-lab`: one file for each command.

mod arguments;
mod check;
mod exit;
mod program;

pub use program::main;
