//! The options that `run` and `acquire` share.

use std::time::Duration;

use cerrojo::{Deadline, Identity, Instant, Options, Wait};
use serde::{Deserialize, Serialize};

use super::duration::duration;
use crate::output::Output;

/// Longer than any process runs.
const ENDLESS: Duration = Duration::from_secs(100 * 365 * 24 * 60 * 60);

/// The options of every command that acquires a lock.
#[derive(Debug, clap::Args, Deserialize, Serialize)]
pub(crate) struct LockArgs {
    /// Do not wait for the lock
    #[arg(short, long, conflicts_with = "wait")]
    pub(crate) nonblock: bool,

    /// Wait at most this long for the lock, and for a store that cannot be reached yet [default: no limit for the lock,
    /// 30s for the store]
    #[arg(short, long, value_name = "DURATION", value_parser = duration)]
    pub(crate) wait: Option<Duration>,

    /// Exit with this code instead of 75 when someone else holds the lock
    #[arg(short = 'E', long, value_name = "CODE")]
    pub(crate) conflict_exit_code: Option<u8>,

    /// Print no notices, such as that someone else holds the lock; errors are still reported
    #[arg(short, long)]
    pub(crate) quiet: bool,

    /// Refuse a store whose locks carry no fencing token
    #[arg(long)]
    pub(crate) fenced: bool,

    /// What others see of this holder or waiter, such as "deploy of 4f2a by CI": at most 256 bytes
    #[arg(long, value_name = "TEXT", value_parser = label)]
    pub(crate) label: Option<String>,

    /// The program's start, on the clock that all processes of the machine share. The wait counts from this instant.
    #[arg(skip = Instant::now().as_nanos())]
    since_ns: u64,

    /// Whether a store that cannot be reached is retried without a limit.
    #[arg(skip)]
    is_endless: bool,
}

impl LockArgs {
    /// Waits without a limit, for the store too.
    pub(super) fn endless() -> Self {
        Self {
            nonblock: false,
            wait: None,
            conflict_exit_code: None,
            quiet: false,
            fenced: false,
            label: None,
            since_ns: Instant::now().as_nanos(),
            is_endless: true,
        }
    }

    /// Counted from the program's start. After the deadline there is still one attempt.
    pub(crate) fn waiting(&self) -> Wait {
        match self.wait {
            _ if self.nonblock => Wait::No,
            Some(wait) => Deadline::at(self.since() + wait).into(),
            None => Wait::Forever,
        }
    }

    /// How much longer to retry a store that cannot be reached.
    pub(crate) fn connect_timeout(&self) -> Duration {
        let whole = match self.wait {
            _ if self.nonblock => Duration::ZERO,
            Some(wait) => wait,
            None if self.is_endless => ENDLESS,
            None => Options::default().outage_patience,
        };
        (self.since() + whole).remaining()
    }

    /// Whether a conflict goes unreported: with `--quiet`, or with `-E 0` unless the output is JSON.
    pub(crate) fn hides_conflict(&self, output: Output) -> bool {
        self.quiet || (self.conflict_exit_code == Some(0) && !output.is_json())
    }

    fn since(&self) -> Instant {
        Instant::from_nanos(self.since_ns)
    }
}

pub(super) fn label(text: &str) -> Result<String, String> {
    let (bytes, max) = (text.len(), Identity::LABEL_MAX_BYTES);
    match (1..=max).contains(&bytes) {
        true => Ok(text.to_owned()),
        false => Err(format!("a label has 1 to {max} bytes, this one has {bytes}")),
    }
}
