//! The position of an entry in its queue.

use super::{
    connection::Connection, entry::Entry, error::ZkError, holders::read_downgrade, queue::Queue,
};
use crate::{Share, sessions::Position};

/// How often the queue is read again while its first entry keeps moving.
const TRIES_MAX: usize = 5;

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
