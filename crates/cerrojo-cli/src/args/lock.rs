//! The options of a request for a lock: how long to wait, and which share to take.

use std::time::Duration;

use cerrojo::{Deadline, Identity, Instant, Options, Share, Wait};
use serde::{Deserialize, Serialize};

use super::values::duration;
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

    /// How long to wait for the lock, counted from the program's start. After the deadline there is still one attempt.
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

/// At most one of them may be given.
#[derive(Debug, clap::Args)]
#[group(multiple = false)]
pub(crate) struct ShareArgs {
    /// Hold the lock alone (the default)
    #[arg(short = 'x', long = "exclusive")]
    _exclusive: bool,

    /// Hold the lock as a reader: together with other readers, and with nobody else
    #[arg(short, long)]
    shared: bool,

    /// Take K of the lock's N permits, all at once: with 1/4, four holders run at a time. All users of the name must say
    /// the same N
    #[arg(long, value_name = "K/N", value_parser = permits)]
    permits: Option<Share>,
}

impl ShareArgs {
    pub(crate) fn get(&self) -> Share {
        self.permits.unwrap_or(if self.shared { Share::Shared } else { Share::Exclusive })
    }
}

/// A bare number is refused, because it could mean K as well as N.
fn permits(text: &str) -> Result<Share, String> {
    let number = |digits: &str| digits.trim().parse::<u32>().ok();
    let numbers = text.split_once('/').and_then(|(taken, total)| number(taken).zip(number(total)));
    let Some((taken, total)) = numbers else {
        let total = number(text).filter(|total| (1..=Share::HOLDERS_MAX).contains(total));
        let total = total.unwrap_or(4);
        return Err(format!(
            "say how many permits to take and how many there are: `1/{total}` takes one of {total}"
        ));
    };
    Share::permits(taken, total).map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bad_permits_say_what_to_write() {
        assert_eq!(permits("2/4").unwrap(), Share::permits(2, 4).unwrap());
        for (text, said) in [
            ("4", "`1/4`"),
            ("16", "`1/16`"),
            ("0", "`1/4`"),
            ("", "`1/4`"),
            ("shared", "`1/4`"),
            ("1/", "`1/4`"),
            ("5/4", "1 to 4 of 4 permits, not 5"),
            ("1/10001", "1 to 10000 permits"),
        ] {
            let error = permits(text).unwrap_err();
            assert!(error.contains(said), "{text}: {error}");
        }
    }
}
