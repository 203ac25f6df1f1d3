//! The arguments of `cerrojo jobs`.

use std::time::Duration;

use cerrojo::{Forget, LockName, UtcTime};

use super::{examples, values::duration};

/// List, check and forget the runs of jobs that run once
///
/// The store records a run for `cerrojo run` with --once-at, --once-per or --once-for. Without a command, this lists all
/// jobs by name, each with its last run.
#[derive(Debug, clap::Args)]
#[command(after_help = examples::help(examples::JOBS))]
pub(crate) struct JobsArgs {
    #[command(subcommand)]
    pub(crate) command: Option<JobsCommand>,
}

#[derive(Debug, clap::Subcommand)]
pub(crate) enum JobsCommand {
    /// Print all runs that the store remembers of a job, the latest first; exits with 1 when there is none
    Runs {
        /// The job's lock name
        name: LockName,
    },
    /// Exit with 1 if a job has not succeeded lately, for monitoring
    Check {
        /// The job's lock name
        name: LockName,

        /// The longest time since the end of the last success, such as 25h or 8d
        #[arg(long, value_name = "DURATION", value_parser = duration)]
        max_age: Duration,
    },
    /// Remove runs from a job's record, so that their periods or keys can run again
    ///
    /// This does not stop a job that is running.
    Forget {
        /// The job's lock name
        name: LockName,

        #[command(flatten)]
        which: ForgetArgs,
    },
}

#[derive(Debug, clap::Args)]
#[group(required = true, multiple = false)]
pub(crate) struct ForgetArgs {
    /// Forget this period and all later ones: a time in UTC, such as 2027-01-02T02:30:00Z
    #[arg(long, value_name = "PERIOD")]
    from: Option<UtcTime>,

    /// Forget this key
    #[arg(long, value_name = "KEY", value_parser = key)]
    key: Option<String>,

    /// Forget all runs, as for a job that is retired
    #[arg(long = "all")]
    _all: bool,
}

impl ForgetArgs {
    pub(crate) fn get(self) -> Forget {
        self.from.map(Forget::From).or(self.key.map(Forget::Key)).unwrap_or(Forget::All)
    }
}

fn key(text: &str) -> cerrojo::Result<String> {
    cerrojo::Once::for_key(text).map(|_| text.to_owned())
}
