//! What the torture and its workers say to each other.

use std::{fmt, path::PathBuf, time::Duration};

use cerrojo::Share;
use rand::{RngExt, rngs::Xoshiro256PlusPlus};
use serde::{Deserialize, Serialize};

/// The workers use two different TTLs, since one owner may be renewed with both.
pub(super) const TTLS: [Duration; 2] = [Duration::from_secs(1), TTL_MAX];
pub(super) const TTL_MAX: Duration = Duration::from_secs(2);

/// The permits of each lock. Fewer than the workers, so that they run out.
const PERMITS: u32 = 3;

/// The start of the names of the counters that no fence guards.
pub(super) const UNGUARDED: &str = "unguarded ";

/// The first message to a worker.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Setup {
    pub(super) client: String,
    pub(super) url: String,
    pub(super) history: PathBuf,
    /// The folder by which workers pass owner ids to each other.
    pub(super) offers: PathBuf,
    pub(super) storage_port: u16,
    pub(super) locks: Vec<String>,
    pub(super) workload: Workload,
    pub(super) seed: u64,
}

/// Which shares the workers ask for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Workload {
    Exclusive,
    /// Readers and writers, for a store without permits.
    Readers,
    ReadersAndPermits,
}

impl Workload {
    pub(super) fn draw(self, rng: &mut Xoshiro256PlusPlus) -> Share {
        match (self, rng.random_range(0..3)) {
            (Self::Exclusive, _) | (_, 0) => Share::Exclusive,
            (Self::ReadersAndPermits, 1) => {
                Share::permits(rng.random_range(1..PERMITS), PERMITS).unwrap_or_default()
            }
            _ => Share::Shared,
        }
    }
}

/// All later messages to a worker. It answers a cue with its number, when it stands at that step.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) enum Order {
    /// Run cycles of this kind until one reaches its step, and wait there.
    Cue(Cue),
    /// Go on, whether or not the step was reached.
    Go,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Cue {
    pub(super) number: u64,
    pub(super) cycle: Cycle,
    /// The place in [`Setup::locks`].
    pub(super) lock: usize,
}

/// The kinds of lock cycle. Each is named after the step at which a fault may be aimed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Cycle {
    Acquire,
    Cancel,
    Write,
    Hold,
    Release,
    Drop,
    HandOver,
    SharedHold,
    SharedRelease,
    Resume,
    RenewById,
    ReleaseById,
    Break,
    BreakAtExpiry,
    Stale,
    Pass,
}

impl Cycle {
    pub(super) const ALL: [Self; 16] = [
        Self::Acquire,
        Self::Cancel,
        Self::Write,
        Self::Hold,
        Self::Release,
        Self::Drop,
        Self::HandOver,
        Self::SharedHold,
        Self::SharedRelease,
        Self::Resume,
        Self::RenewById,
        Self::ReleaseById,
        Self::Break,
        Self::BreakAtExpiry,
        Self::Stale,
        Self::Pass,
    ];
}

impl fmt::Display for Cycle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Acquire => "as it acquires",
            Self::Cancel => "as it cancels an acquire",
            Self::Write => "between its check and its write",
            Self::Hold => "while it holds and renews",
            Self::Release => "as it releases",
            Self::Drop => "as it drops its guard",
            Self::HandOver => "as it hands its lease over",
            Self::SharedHold => "while it keeps a lease together with another worker",
            Self::SharedRelease => "as it releases a lease that another worker keeps too",
            Self::Resume => "as it resumes a lease that another worker keeps",
            Self::RenewById => "as it renews another worker's lease by owner id",
            Self::ReleaseById => "as it releases another worker's lease by owner id",
            Self::Break => "as it breaks a lock",
            Self::BreakAtExpiry => "as it breaks a lock at expiry",
            Self::Stale => "as it uses an owner id that has ended",
            Self::Pass => "as its tasks pass a lease to each other",
        })
    }
}
