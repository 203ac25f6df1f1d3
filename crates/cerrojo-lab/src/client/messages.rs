//! The orders and replies between the lab and a client, and the trait by which each lock library carries them out.
//!
//! `node_redlock.mjs` reads and writes the same JSON lines.

use std::{io, path::PathBuf, time::Duration};

use cerrojo::Wait;
use serde::{Deserialize, Serialize};

use crate::storage::Counter;

/// The first line that a client hears.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Setup {
    pub(crate) client: String,
    pub(crate) history: PathBuf,
    pub(crate) library: Library,
    /// The store's URL. For the other libraries: `HOST:PORT,...`, or PostgreSQL's URL.
    pub(crate) url: String,
    pub(crate) lock: String,
    pub(crate) ttl_ms: u64,
    pub(crate) storage_port: u16,
    /// Whether accesses present the token.
    pub(crate) has_fence: bool,
    pub(crate) executor: Executor,
}

impl Setup {
    pub(super) fn ttl(&self) -> Duration {
        Duration::from_millis(self.ttl_ms)
    }

    pub(super) fn counter(&self, token: Option<u64>) -> Counter {
        Counter {
            name: "counter".to_owned(),
            token: token.filter(|_| self.has_fence),
            is_shared: false,
        }
    }
}

/// Whose code takes the lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Library {
    Cerrojo,
    NodeRedlock,
    EtcdLockApi,
    PgAdvisory,
}

/// Where the keeper runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Executor {
    /// On a thread of its own.
    Threads,
    /// On the thread of the work, so work that blocks stops the renewals.
    OneThread,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[serde(tag = "order", rename_all = "snake_case")]
pub(crate) enum Order {
    /// Waits for the lock.
    Acquire,
    TryAcquire,
    Read,
    /// Writes the value that was read plus one, and waits up to `limit_ms` for the answer.
    Write {
        limit_ms: u64,
    },
    /// Writes too, but after its last check the client says [`Reply::Checked`] and blocks until [`Order::Proceed`].
    WriteAfterPause,
    Proceed,
    Look,
    Release,
    /// Acquires, reads, writes and releases in the background, until [`Order::Rest`].
    RunCycles,
    Rest,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(tag = "reply", rename_all = "snake_case")]
pub(crate) enum Reply {
    Done,
    Granted {
        token: Option<u64>,
        /// How long ago the validity ended, by the library's own account.
        expired_ms: Option<u64>,
    },
    Refused {
        refusal: Refusal,
    },
    Checked,
    Accessed {
        access: Access,
        /// Whether the client was still sure of its lock afterwards.
        is_sure: bool,
    },
    Seen(Status),
    /// The store gave no clear answer.
    Failed {
        why: String,
    },
}

/// Why there is no grant.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Refusal {
    Taken,
    /// The lease had ended before the client learned of the grant.
    Expired,
    /// A Redlock node is in its grace period, and the others are no majority.
    Grace,
    /// Another client has a Redlock node, and neither has a majority of those that answer.
    Split,
}

/// What became of a read or a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Access {
    /// The access was admitted, and the counter now has this value.
    Admitted(u64),
    /// The fence refused the token.
    Stale,
    Unanswered,
    /// The client saw the loss first.
    NotSent,
}

#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Status {
    pub(crate) is_sure: bool,
    pub(crate) renewals: u64,
    /// Cycles whose write was admitted.
    pub(crate) cycles: u64,
    /// Cycles whose validity ended between the last check and the answer to the write.
    pub(crate) late_writes: u64,
}

/// One lock name in one store. Every call blocks.
pub(super) trait Lock {
    fn acquire(&mut self, wait: Wait) -> io::Result<Reply>;

    fn token(&self) -> Option<u64> {
        None
    }

    /// Checks that the lock is held, and only then does the work.
    fn run(&self, work: &mut dyn FnMut()) {
        if self.status().is_sure {
            work();
        }
    }

    fn status(&self) -> Status;

    /// Releases the lock. The store's answer goes only into the history.
    fn release(&mut self) -> io::Result<()>;

    fn run_cycles(&mut self) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn rest(&mut self) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }
}
