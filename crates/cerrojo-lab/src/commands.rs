//! The command line of `cerrojo-lab`: one file for each command.

mod all;
mod arguments;
mod cases;
mod check;
mod exit;
mod list;
mod models;
mod program;
mod run;
mod torture;

pub use program::main;
