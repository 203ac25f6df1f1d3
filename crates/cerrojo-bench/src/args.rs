//! The command line.

use std::{env::current_exe, path::PathBuf, process::Command, time::Duration};

use clap::{Parser, Subcommand, builder::PossibleValuesParser};

use crate::{Result, fleet_worker, load, store::Store, table};

/// Measures Cerrojo beside other systems, in alternating rounds of one run.
#[derive(Debug, Parser)]
#[command(version, args_conflicts_with_subcommands = true)]
pub(crate) struct Args {
    /// The questions; a part of a name selects all names that contain it. Default: speed, round-trips, memory and run; with
    /// --lock, only speed.
    #[arg(value_name = "QUESTION")]
    pub(crate) only: Vec<String>,
    /// Only these of Cerrojo's locks, each with its peers.
    #[arg(long, value_delimiter = ',', value_parser = PossibleValuesParser::new(table::groups()))]
    pub(crate) lock: Vec<String>,
    /// The loads of `speed`. Default: all but frozen.
    #[arg(long, value_delimiter = ',')]
    pub(crate) load: Vec<table::Load>,
    /// The numbers of tasks in `speed`; for hand-offs, of processes. Default: 1,16,64 for cycles, 1 for frozen, otherwise 16.
    #[arg(long, value_delimiter = ',', value_parser = clap::value_parser!(u32).range(1..))]
    pub(crate) tasks: Vec<u32>,
    /// The round trips that a proxy adds in `speed`, such as 0,0.5,2. Default: 0,0.5 for cycles, otherwise 0.
    #[arg(long, value_name = "MS", value_delimiter = ',', value_parser = milliseconds)]
    pub(crate) round_trip: Vec<Duration>,
    /// The length of each measurement in `speed`. Default: up to a second, by lock and load.
    #[arg(long, value_name = "MS", value_parser = milliseconds)]
    pub(crate) length: Option<Duration>,
    /// Adds the further peers to `speed`: those in other languages, and more locks in SQL.
    #[arg(long)]
    pub(crate) all_peers: bool,
    /// Also measures the library of this commit, in `speed` and `memory`.
    #[arg(long, value_name = "COMMIT")]
    pub(crate) library: Vec<String>,
    /// Also measures the program `cerrojo` of this commit, in `speed`, `round-trips` and `run`. Default: the latest release.
    #[arg(long, value_name = "COMMIT")]
    pub(crate) program: Vec<String>,
    /// How often each contestant is measured; each question has its own default.
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..))]
    pub(crate) rounds: Option<u32>,
    /// Short rounds, as a smoke test: do not quote their figures.
    #[arg(long)]
    pub(crate) quick: bool,
    /// Runs only the baseline and the contestants whose names contain this text.
    #[arg(long, value_name = "TEXT")]
    pub(crate) contestants: Option<String>,
    /// Writes everything measured to a file.
    #[arg(long, value_name = "FILE")]
    pub(crate) json: Option<PathBuf>,
    /// The file for the chart of `speed`. Default: speed.svg beside this program.
    #[arg(long, value_name = "FILE")]
    chart: Option<PathBuf>,
    /// The parent of the temporary folder for files and stores. Default: `TMPDIR`, which servers always use.
    #[arg(long, value_name = "DIR")]
    folder: Option<PathBuf>,
    /// Measures nothing, and prints what has to be built or installed first.
    #[arg(long, hide = true)]
    pub(crate) needs: bool,
    /// The role of a worker process.
    #[command(subcommand)]
    pub(crate) role: Option<Role>,
}

/// A program of the working tree, or of another commit.
#[derive(Debug)]
pub(crate) struct Build {
    pub(crate) commit: Option<String>,
    pub(crate) path: PathBuf,
    /// An example URL of each store that another commit has. `None`: it is taken to have all.
    stores: Option<String>,
}

/// The roles of the worker processes that this program starts.
///
/// Later commits start `fleet-worker` and `hold-many` for `--library`, so their arguments and their output have to stay.
#[derive(Debug, Subcommand)]
pub(crate) enum Role {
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

impl Args {
    pub(crate) fn folder(&self) -> PathBuf {
        self.folder.clone().unwrap_or_else(std::env::temp_dir)
    }

    /// A folder that is removed when the result is dropped.
    pub(crate) fn fresh_folder(&self) -> Result<tempfile::TempDir> {
        Ok(tempfile::Builder::new().prefix("cerrojo-bench-").tempdir_in(self.folder())?)
    }

    pub(crate) fn chart(&self) -> Result<PathBuf> {
        Ok(self.chart.clone().unwrap_or(current_exe()?.with_file_name("speed.svg")))
    }

    pub(crate) fn has_lock(&self, name: &str) -> bool {
        self.lock.is_empty() || self.lock.iter().any(|lock| lock == name)
    }

    /// The stores that `--lock` selects.
    pub(crate) fn stores(&self) -> impl Iterator<Item = Store> {
        Store::ALL.into_iter().filter(|store| self.has_lock(store.name()))
    }

    /// The program `cerrojo` of the working tree.
    pub(crate) fn cerrojo(&self) -> Result<PathBuf> {
        Ok(Build::find("cerrojo", None)?.path)
    }

    /// The program `cerrojo` of the working tree, and then those of `--program`.
    pub(crate) fn programs(&self) -> Result<Vec<Build>> {
        let others = self.program.iter().map(|commit| Build::find("cerrojo", Some(commit)));
        [Build::find("cerrojo", None)].into_iter().chain(others).collect()
    }

    /// This program, and then those of `--library`. Each has the workers for its own library.
    pub(crate) fn libraries(&self) -> Result<Vec<Build>> {
        let others = self.library.iter().map(|commit| Build::find("cerrojo-bench", Some(commit)));
        [Build::own()].into_iter().chain(others).collect()
    }
}

impl Build {
    /// This program.
    pub(crate) fn own() -> Result<Self> {
        Ok(Self { commit: None, path: current_exe()?, stores: None })
    }

    /// `cargo xtask bench` puts each program beside this one, and that of a commit as `NAME@COMMIT`.
    fn find(name: &str, commit: Option<&String>) -> Result<Self> {
        let mut build = Self { commit: commit.cloned(), path: PathBuf::new(), stores: None };
        build.path = current_exe()?.with_file_name(build.name(name).replace('/', "-"));
        if !build.path.is_file() {
            let path = build.path.display();
            return Err(format!("{path} is missing; `cargo xtask bench` builds it").into());
        }
        if commit.is_some() {
            // Each commit lists its stores when it refuses an unknown one.
            let words: &[_] = match name {
                "cerrojo" => &["--store", "unknown:", "run", "bench", "--", "true"],
                _ => &["hold-many", "unknown:", "1"],
            };
            let refusal = Command::new(&build.path).args(words).output()?.stderr;
            build.stores = stores_in(&String::from_utf8_lossy(&refusal));
        }
        Ok(build)
    }

    pub(crate) fn has(&self, store: Store) -> bool {
        self.stores.as_ref().is_none_or(|urls| urls.contains(&format!("{}:", store.name())))
    }

    /// The name of something in this build.
    pub(crate) fn name(&self, name: &str) -> String {
        self.commit.as_ref().map_or_else(|| name.to_owned(), |commit| format!("{name}@{commit}"))
    }
}

fn stores_in(refusal: &str) -> Option<String> {
    refusal.split_once("starts with its scheme, one of ").map(|(_, urls)| urls.to_owned())
}

fn milliseconds(text: &str) -> Result<Duration> {
    Ok(Duration::try_from_secs_f64(text.parse::<f64>()? / 1e3)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refusing_with(refusal: &str) -> Build {
        Build { stores: stores_in(refusal), ..Build::own().unwrap() }
    }

    #[test]
    fn a_commit_lacks_only_the_stores_that_its_refusal_leaves_out() {
        let old = refusing_with(
            "unknown store: a store URL starts with its scheme, one of memory:, redis://host:port",
        );
        assert!(old.has(Store::Redis) && !old.has(Store::MySql));
        assert!(refusing_with("another error").has(Store::MySql));
    }

    #[test]
    fn todays_refusal_lists_each_store() {
        let connect = cerrojo::AnyLocker::connect("unknown:");
        let refusal = crate::store::one_thread().unwrap().block_on(connect).unwrap_err();
        let build = refusing_with(&refusal.to_string());
        assert!(build.stores.is_some() && Store::ALL.into_iter().all(|store| build.has(store)));
    }
}
