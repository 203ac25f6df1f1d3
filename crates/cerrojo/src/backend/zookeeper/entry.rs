//! An entry in a lock's queue.

use std::{fmt, num::NonZeroU64};

use super::queue::Queue;
use crate::kit::sessions::Position;

/// Our node in a lock's queue. It is small, because a process may have thousands.
pub struct Entry {
    /// That of the lock's node, a slash, and its own name there.
    path: Box<str>,
    /// The predecessor at the last read.
    before: Option<Box<str>>,
    /// The fencing token.
    pub(super) number: NonZeroU64,
    /// An entry that was first once stays first: later entries queue behind it.
    is_first: bool,
    /// Whether the predecessor was the holder.
    is_next: bool,
}

impl fmt::Debug for Entry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // The path has its owner in it.
        f.debug_struct("Entry").field("number", &self.number).finish_non_exhaustive()
    }
}

impl Entry {
    pub(super) fn new(lock: &str, node: &str, number: NonZeroU64) -> Self {
        let path = path(lock, node);
        Self { path, before: None, number, is_first: false, is_next: false }
    }

    pub(super) fn path(&self) -> &str {
        &self.path
    }

    /// The path of the lock's node, and this one's name there.
    pub(super) fn parts(&self) -> (&str, &str) {
        self.path.rsplit_once('/').unwrap_or_default()
    }

    /// The path of the predecessor at the last read.
    pub(super) fn before(&self) -> Option<Box<str>> {
        let (lock, _) = self.parts();
        self.before.as_ref().map(|before| path(lock, before))
    }

    pub(super) fn is_first(&self) -> bool {
        self.is_first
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
        let Some(before) = queue.before(node) else { return Position::Gone };
        self.is_next = before.is_some() && before == queue.first();
        self.before = before.map(Into::into);
        self.is_first = self.before.is_none();
        if self.is_first { Position::First } else { Position::Behind }
    }
}

fn path(lock: &str, node: &str) -> Box<str> {
    [lock, "/", node].concat().into()
}
