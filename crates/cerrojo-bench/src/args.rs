//! The command line.

use std::path::{Path, PathBuf};

use clap::{Parser, Subcommand};

use crate::{fleet_worker, load};

/// Measures Cerrojo beside other systems, in interleaved rounds of one run.
#[derive(Debug, Parser)]
#[command(version, args_conflicts_with_subcommands = true)]
pub(crate) struct Args {
    /// Run only these questions; a part of a name selects all names that contain it.
    #[arg(value_name = "QUESTION")]
    pub(crate) only: Vec<String>,
    /// How often each contestant is measured; each question has its own default.
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..))]
    pub(crate) rounds: Option<u32>,
    /// Short rounds, as a smoke test: do not quote their figures.
    #[arg(long)]
    pub(crate) quick: bool,
    /// Run only the baseline and the contestants whose names contain this text.
    #[arg(long, value_name = "TEXT")]
    pub(crate) contestants: Option<String>,
    /// The contestant that the others are compared with, in the questions that have it.
    #[arg(long, value_name = "CONTESTANT")]
    pub(crate) baseline: Option<String>,
    /// Writes everything measured to a file.
    #[arg(long, value_name = "FILE")]
    pub(crate) json: Option<PathBuf>,
    /// The parent of the temporary folder for files and stores. Default: `TMPDIR`, which servers always use.
    #[arg(long, value_name = "DIR")]
    folder: Option<PathBuf>,
    /// The `cerrojo` binary. Default: the one beside this program.
    #[arg(long, value_name = "PATH")]
    pub(crate) cerrojo: Option<PathBuf>,
    /// The role of a worker process.
    #[command(subcommand)]
    pub(crate) role: Option<Role>,
}

/// The roles of the worker processes that this program starts.
#[derive(Debug, Subcommand)]
pub(crate) enum Role {
    /// Takes turns until standard input ends, and prints each hold.
    #[command(hide = true)]
    Contend(Contest),
    /// Waits for a held lock until standard input ends.
    #[command(hide = true)]
    Wait(Contest),
    /// Holds many locks and prints what memory they take.
    #[command(hide = true)]
    HoldMany(Many),
    /// Waits for many held locks and prints the memory used.
    #[command(hide = true)]
    WaitMany(Many),
    /// Has very many locks or waiters, and prints what that costs.
    #[command(hide = true)]
    Load(load::Job),
    /// Takes turns on a lock, by the protocol of [`cerrojo_bench::fleet`].
    #[command(hide = true)]
    FleetWorker(fleet_worker::Job),
    /// Adds one to the number in a file, without synchronisation.
    #[command(hide = true)]
    AddOne {
        /// The file with the number.
        count: PathBuf,
        /// The file to which the fencing token is appended.
        tokens: PathBuf,
    },
}

/// Many locks of one store.
#[derive(Debug, clap::Args)]
pub(crate) struct Many {
    /// The store's URL.
    pub(crate) url: String,
    /// The number of locks.
    pub(crate) count: u32,
}

/// The lock that a worker contends for.
#[derive(Debug, clap::Args)]
pub(crate) struct Contest {
    /// A store's URL, or `flock:` and a file.
    pub(crate) target: String,
}

impl Args {
    pub(crate) fn folder(&self) -> PathBuf {
        self.folder.clone().unwrap_or_else(std::env::temp_dir)
    }

    /// A folder that is removed when the result is dropped.
    pub(crate) fn fresh_folder(&self) -> crate::Result<tempfile::TempDir> {
        Ok(tempfile::Builder::new().prefix("cerrojo-bench-").tempdir_in(self.folder())?)
    }

    /// The `cerrojo` binary, if it is there.
    pub(crate) fn cerrojo(&self) -> crate::Result<PathBuf> {
        let path = match &self.cerrojo {
            Some(path) => path.clone(),
            None => std::env::current_exe()?.with_file_name("cerrojo"),
        };
        is_there(&path)?;
        Ok(path)
    }
}

fn is_there(path: &Path) -> crate::Result<()> {
    if path.is_file() {
        return Ok(());
    }
    let path = path.display();
    Err(format!("no `cerrojo` at {path}: build it in the same profile, or say --cerrojo PATH")
        .into())
}
