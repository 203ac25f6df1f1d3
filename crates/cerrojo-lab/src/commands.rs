//! The command line of `cerrojo-lab`: reads the arguments, runs a command, and turns its result into an exit code.

mod arguments;
mod check;
mod exit;
mod models;
mod scenarios;
mod torture;

use std::process::ExitCode;

use clap::{ColorChoice, Parser, Subcommand};

use crate::{interrupt, terminal};
use check::Check;
use exit::{Exit, Failure};
use scenarios::{All, List, Run};
use torture::Torture;

const AFTER_HELP: &str = "\
Start with:
  cerrojo-lab run pause --lock local --html pause.html

Exit codes:
  0    all holds, or each scenario went as expected
  1    a violation, or a scenario that did not go as expected
  2    wrong arguments, or a file that is no history
  3    not decided
  4    a program is missing, or a server did not do as told
  130  interrupted";

/// Breaks locks on real servers, judges what happened, and draws it
#[derive(Parser)]
#[command(name = "cerrojo-lab", version, after_help = AFTER_HELP)]
struct Arguments {
    #[command(subcommand)]
    command: Command,
    /// When to use colour
    #[arg(long, global = true, value_name = "WHEN", default_value_t = ColorChoice::Auto)]
    color: ColorChoice,
}

#[derive(Subcommand)]
enum Command {
    List(List),
    Run(Run),
    All(All),
    Torture(Torture),
    Check(Check),
    /// Explore every state of five small models: Redlock, a lease with a fence, and three of a lock in one record
    Models,
    #[command(hide = true)]
    Worker,
    #[command(hide = true)]
    Program,
    #[command(hide = true)]
    Auditor,
    #[command(hide = true)]
    Init,
    #[command(hide = true, name = crate::client::ROLE)]
    Client,
}

impl Command {
    fn run(self) -> Result<Exit, Failure> {
        match self {
            Self::List(list) => Ok(list.run()),
            Self::Run(run) => run.run(),
            Self::All(all) => all.run(),
            Self::Torture(torture) => torture.run(),
            Self::Check(check) => check.run(),
            Self::Models => Ok(models::run()),
            Self::Client => Ok(crate::client::obey().map(|()| Exit::Good)?),
            Self::Worker => Ok(crate::torture::work().map(|()| Exit::Good)?),
            Self::Program => Ok(crate::torture::run_program().map(|()| Exit::Good)?),
            Self::Auditor => Ok(crate::torture::audit().map(|()| Exit::Good)?),
            Self::Init => Ok(crate::torture::init_store().map(|()| Exit::Good)?),
        }
    }
}

/// The whole program.
pub fn main() -> ExitCode {
    let Arguments { command, color } = Arguments::parse();
    match color {
        ColorChoice::Auto => {}
        ColorChoice::Always => anstream::ColorChoice::Always.write_global(),
        ColorChoice::Never => anstream::ColorChoice::Never.write_global(),
    }
    match command.run() {
        _ if interrupt::has_come() => {
            terminal::error("interrupted");
            interrupt::EXIT_CODE.into()
        }
        Ok(exit) => (exit as u8).into(),
        Err(Failure { exit, message }) => {
            terminal::error(message);
            (exit as u8).into()
        }
    }
}
