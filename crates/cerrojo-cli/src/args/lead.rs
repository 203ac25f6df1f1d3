//! The arguments of `cerrojo lead`.

use std::{ffi::OsString, time::Duration};

use cerrojo::{LockName, Options};

use super::{JobArgs, LockArgs, examples, lock::label, values::duration};
use crate::exit::Failure;

/// The shortest pause between two terms, so that a command that fails at once does not spin.
pub(crate) const PAUSE_MIN: Duration = Duration::from_millis(100);

/// Run a command on one machine at a time, with others standing by
///
/// Stands for election without a time limit, also through outages of the store. The leader holds the lock alone and runs
/// the command, as `cerrojo run` does. If the lease cannot be kept, the command is ended before anyone else leads. Then
/// this candidate stands again, and starts the command anew in its next term.
///
/// When the command ends by itself, it resigns and ends with the command's exit code or signal. INT, TERM and QUIT go to
/// the command; once that has ended, it resigns and exits. `cerrojo show --follow` prints who leads.
#[derive(Debug, clap::Args)]
#[command(after_help = examples::help(examples::LEAD))]
pub(crate) struct LeadArgs {
    /// The lock name
    pub(crate) name: LockName,

    /// The candidate's name, which others see: at most 256 bytes [default: the host name]
    #[arg(long, value_name = "TEXT", value_parser = label)]
    pub(crate) label: Option<String>,

    /// When the command ends by itself, resign and stand again after this pause (at least 100ms)
    #[arg(long, value_name = "DURATION", value_parser = pause)]
    pub(crate) again_after: Option<Duration>,

    /// Answer probes by HTTP on this address: /leader has the status 200 while this candidate leads, /standby while it
    /// stands by and reaches the store, /readyz in both cases, and /healthz always
    #[cfg(feature = "serve")]
    #[arg(long, value_name = "ADDRESS:PORT", value_parser = probes)]
    pub(crate) probes: Option<std::net::SocketAddr>,

    #[command(flatten)]
    pub(crate) job: JobArgs,

    /// Print no notices, such as that someone else leads; errors are still reported
    #[arg(short, long)]
    quiet: bool,

    /// Refuse a store whose locks carry no fencing token
    #[arg(long)]
    fenced: bool,
}

impl LeadArgs {
    /// The command and its arguments, if the options fit together.
    pub(crate) fn checked_words(&self) -> Result<Vec<OsString>, Failure> {
        self.job.check()?;
        self.job.words().ok_or_else(|| {
            Failure::usage("a leader needs a command, as in `cerrojo lead NAME -- COMMAND`")
        })
    }

    pub(crate) fn lock_args(&self) -> LockArgs {
        let mut lock_args = LockArgs::endless();
        (lock_args.quiet, lock_args.fenced) = (self.quiet, self.fenced);
        lock_args.label = self.label.clone().or_else(|| Options::default().identity.host);
        lock_args
    }
}

#[cfg(feature = "serve")]
fn probes(text: &str) -> Result<std::net::SocketAddr, &'static str> {
    super::serve::address(text).map_err(|_| "write an address and a port, such as 0.0.0.0:7422")
}

fn pause(text: &str) -> Result<Duration, String> {
    let pause = duration(text)?;
    (pause >= PAUSE_MIN)
        .then_some(pause)
        .ok_or_else(|| format!("the pause is at least {PAUSE_MIN:?}"))
}
