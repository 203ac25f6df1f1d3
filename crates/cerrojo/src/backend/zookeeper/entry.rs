//! A place in the line for a lock.

use std::{fmt, num::NonZeroU64};

use super::line::Line;
use crate::kit::sessions::Place;

/// A node of ours in the line for a lock. Who holds thousands of locks has as many of them.
pub struct Entry {
    /// That of the lock's node, a slash, and its own name there.
    path: Box<str>,
    /// Who was before it at the last look.
    before: Option<Box<str>>,
    /// The fencing token.
    pub(super) number: NonZeroU64,
    /// It is so for as long as it is there: who comes later is behind it.
    is_first: bool,
    /// Whether only the first was before it.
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

    /// The path of the node before it, if somebody was there at the last look.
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

    /// Another node has taken its place.
    pub(super) fn becomes(&mut self, node: &str) {
        let (lock, _) = self.parts();
        self.path = path(lock, node);
    }

    pub(super) fn place(&mut self, line: &Line) -> Place {
        let (_, node) = self.parts();
        let Some(before) = line.before(node) else { return Place::Gone };
        self.is_next = before.is_some() && before == line.first();
        self.before = before.map(Into::into);
        self.is_first = self.before.is_none();
        if self.is_first { Place::First } else { Place::Behind }
    }
}

fn path(lock: &str, node: &str) -> Box<str> {
    [lock, "/", node].concat().into()
}
