//! Our entry in a lock's queue, and its position there.

use std::{
    fmt,
    num::{NonZeroU32, NonZeroU64},
};

use super::{connection::Connection, error::ZkError, notes::read_downgrade, queue::Queue};
use crate::{
    Share,
    sessions::{Blockers, Outlook, Position},
};

/// How often the queue is read again while its first entry keeps moving.
const TRIES_MAX: usize = 5;

/// Our node in a lock's queue. It is small, because a process may have thousands.
pub struct Entry {
    /// The node's absolute path.
    path: Box<str>,
    /// The entry's share at the last read.
    pub(super) share: Share,
    /// Whether the entry holds, or which entries block it.
    pub(super) outlook: Outlook<Box<str>>,
    /// The fencing token.
    pub(super) number: NonZeroU64,
    /// Whether only the first entry was watched.
    is_next: bool,
    /// The queue's next sequence number at the last read, once the only entry that was ahead then has been deleted.
    pub(super) unless_grown: Option<NonZeroU32>,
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
            unless_grown: None,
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

/// The entry's position in this queue. The names decide, but for a reader that only the first entry keeps out.
pub(super) async fn position_in(
    connection: &Connection,
    entry: &mut Entry,
    mut queue: Queue,
) -> Result<Position, ZkError> {
    if entry.share == Share::Shared {
        queue = Box::pin(with_downgrade(connection, entry, queue)).await?;
    }
    Ok(entry.position(&queue))
}

/// In doubt the first entry counts as a writer: the reader then watches it, and so finds out.
async fn with_downgrade(
    connection: &Connection,
    entry: &Entry,
    mut queue: Queue,
) -> Result<Queue, ZkError> {
    let (lock, node) = entry.parts();
    for _ in 0..TRIES_MAX {
        if read_downgrade(connection, (lock, &mut queue), node).await? {
            break;
        }
        queue = connection.local_queue(lock).await?;
    }
    Ok(queue)
}
