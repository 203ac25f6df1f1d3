//! Which locks' nodes probably exist, and whether a grant may replace them.

use std::{
    collections::HashMap,
    hash::BuildHasher,
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

use super::config::Format;
use crate::{clock::Instant, runtime::mutex::Mutex};

/// For how long a lock's node is expected to stay after its use. The servers remove empty containers once a minute.
const STAYS_FOR: Duration = Duration::from_secs(30);
/// How many locks' nodes are remembered. Then all are forgotten.
const KNOWN_MAX: usize = 4_096;

/// The state of a lock's node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LockNode {
    Missing,
    Replaceable,
    /// It was made in another way, or this client replaces no nodes.
    Foreign,
}

/// Guesses about the locks' nodes. A wrong one costs a round trip.
#[derive(Debug)]
pub(super) struct LockNodes {
    /// False if other libraries use the nodes, or this user lacks a right.
    are_replaced: AtomicBool,
    /// By the hash of their paths, with the time at which that was so.
    known: Mutex<HashMap<u64, (LockNode, Instant)>>,
}

fn hash(lock: &str) -> u64 {
    rapidhash::quality::SeedableState::fixed().hash_one(lock)
}

impl LockNodes {
    pub(super) fn new(format: Format) -> Self {
        Self { are_replaced: AtomicBool::new(format.is_own()), known: Mutex::default() }
    }

    pub(super) fn are_replaced(&self) -> bool {
        self.are_replaced.load(Ordering::Relaxed)
    }

    pub(super) fn note_missing_right(&self) {
        self.are_replaced.store(false, Ordering::Relaxed);
    }

    /// The lock's node has had an entry until now.
    pub(super) fn note_use(&self, lock: &str) {
        if self.guess(lock) != LockNode::Foreign {
            self.note(lock, LockNode::Replaceable);
        }
    }

    pub(super) fn guess(&self, lock: &str) -> LockNode {
        if !self.are_replaced() {
            return LockNode::Foreign;
        }
        match self.known.lock().get(&hash(lock)) {
            Some((node, seen)) if Instant::now().since(*seen) < STAYS_FOR => *node,
            _ => LockNode::Missing,
        }
    }

    pub(super) fn note(&self, lock: &str, node: LockNode) {
        let mut known = self.known.lock();
        if known.len() >= KNOWN_MAX {
            known.clear();
        }
        known.insert(hash(lock), (node, Instant::now()));
    }
}
