//! What a user can do. A script does it with the command, and a program with the library.

use std::{io, path::PathBuf, time::Duration};

use cerrojo::Share;
use serde::{Deserialize, Serialize};

/// How long a forked copy lives. It may never be woken, since it shares its parent's events.
pub(super) const COPY_LIFE: Duration = Duration::from_millis(200);

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) enum Act {
    /// Gets a lease and keeps it: a guard, or `acquire --pid`. A program may then compute for so long, without an await.
    Keep(Request, Duration),
    /// Gets a lease that nobody renews: `detach`, or a plain `acquire`.
    Take(Request),
    /// Does some work under the lock: `acquire_all`, or `run`.
    Run(Request, Work),
    /// Does some work as a leader: `lead`.
    Lead(Request, Work),
    /// This act and the next three name a lease by its owner id.
    Renew(Duration),
    Resume(Duration),
    Release,
    Downgrade,
    Break {
        is_now: bool,
    },
    /// Asks the store for the holders.
    Show,
    /// Releases the kept lease. `Drop` drops its guard instead, and `Detach` leaves the lease in the store.
    LetGo,
    Drop,
    Detach,
    /// A copy of the program drops its guard, and ends.
    Fork,
    /// The process that keeps the lease is stopped for so long.
    Stop(Duration),
    /// The process that keeps the lease is killed.
    Kill,
    /// `main` returns, or the script ends.
    End,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Request {
    pub(super) ttl: Duration,
    pub(super) wait: Duration,
    /// The share, in the library's text form.
    pub(super) share: String,
}

impl Request {
    pub(super) fn share(&self) -> Share {
        self.share.parse().unwrap_or_default()
    }
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Work {
    pub(super) length: Duration,
    /// Whether the work needs the job's second lock too.
    pub(super) is_set: bool,
    /// This field and `fate` apply only to the command.
    pub(super) hold_at_least: Option<Duration>,
    pub(super) fate: Fate,
}

/// How a command's work ends.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(super) enum Fate {
    Succeeds,
    Fails,
    RunnerKilled,
    RunnerStopped(Duration),
}

/// An act with all that it needs.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Order {
    pub(super) act: Act,
    /// The job's two locks. Only a set takes the second.
    pub(super) names: [String; 2],
    /// The owner id, for the acts that name a lease by it.
    pub(super) owner: String,
    /// A program gives the call up when it has been polled so often.
    pub(super) polls_max: Option<u8>,
}

impl Order {
    pub(super) fn name(&self) -> &str {
        &self.names[0]
    }

    /// The locks that the act is about.
    pub(super) fn locks(&self) -> &[String] {
        match &self.act {
            Act::Run(_, work) if work.is_set => &self.names,
            _ => std::slice::from_ref(&self.names[0]),
        }
    }
}

/// A lease that an act has got or renewed.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Lease {
    pub(super) owner: String,
    /// Until when the user may rely on it without a guard.
    pub(super) until_ns: Option<u64>,
}

/// Where a user works.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Setup {
    pub(super) client: String,
    pub(super) url: String,
    pub(super) history: PathBuf,
    /// For a program: whether its runtime has a thread of its own.
    pub(super) is_multi_thread: bool,
}

/// The command or the library.
pub(super) trait Tool {
    /// Writes each setback into the history. An error: a process has crashed or hangs.
    fn act(&mut self, order: &Order) -> io::Result<Option<Lease>>;
}

/// The part of an owner id that a history has.
pub(super) fn half(owner: &str) -> String {
    owner.chars().take(16).collect()
}
