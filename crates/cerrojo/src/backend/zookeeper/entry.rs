//! An entry in a lock's queue.

use std::{fmt, num::NonZeroU64};

use super::queue::Queue;
use crate::{
    Share,
    sessions::{Blockers, Outlook, Position},
};

/// Our node in a lock's queue. It is small, because a process may have thousands.
pub struct Entry {
    /// That of the lock's node, a slash, and its own name there.
    path: Box<str>,
    /// By the last read.
    pub(super) share: Share,
    /// With the names of the entries that block it.
    pub(super) outlook: Outlook<Box<str>>,
    /// The fencing token.
    pub(super) number: NonZeroU64,
    /// Whether only the first entry was watched.
    is_next: bool,
    /// Whether the last read has found the mark of an operator who removes the waiter.
    pub(super) is_dismissed: bool,
}

impl fmt::Debug for Entry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // The path has its owner in it.
        f.debug_struct("Entry").field("number", &self.number).finish_non_exhaustive()
    }
}

impl Entry {
    pub(super) fn new(lock: &str, node: &str, number: NonZeroU64, share: Share) -> Self {
        let path = path(lock, node);
        Self {
            path,
            share,
            outlook: Outlook::unknown(),
            number,
            is_next: false,
            is_dismissed: false,
        }
    }

    pub(super) fn path(&self) -> &str {
        &self.path
    }

    /// The path of the lock's node, and this one's name there.
    pub(super) fn parts(&self) -> (&str, &str) {
        self.path.rsplit_once('/').unwrap_or_default()
    }

    /// The paths of the few entries that blocked it at the last read.
    pub(super) fn blockers(&self) -> Vec<Box<str>> {
        let Blockers::These(nodes) = &self.outlook.blockers else { return Vec::new() };
        nodes.iter().map(|node| path(self.parts().0, node)).collect()
    }

    pub(super) fn is_next(&self) -> bool {
        self.is_next
    }

    /// Another node has replaced this one.
    pub(super) fn becomes(&mut self, node: &str) {
        let (lock, _) = self.parts();
        self.path = path(lock, node);
    }

    pub(super) fn position(&mut self, queue: &Queue) -> Position {
        let (_, node) = self.parts();
        let Some(outlook) = queue.outlook(node, self.share) else { return Position::Gone };
        self.is_next = match &outlook.blockers {
            Blockers::These(nodes) => matches!(&**nodes, [only] if Some(&**only) == queue.first()),
            _ => false,
        };
        self.outlook = outlook;
        if self.outlook.holds() { Position::First } else { Position::Behind }
    }
}

fn path(lock: &str, node: &str) -> Box<str> {
    [lock, "/", node].concat().into()
}
