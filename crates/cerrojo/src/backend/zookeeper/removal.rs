//! Removes an entry that another process may keep.
//!
//! A keeper's heartbeats do not change its node, so a late deletion would undo them. So the entry is marked as broken first. A late
//! mark ends no lease early, and after the mark no renewal succeeds.

use zookeeper_client::Error as Driver;

use super::{
    connection::{Connection, Content},
    error::ZkError,
};
use crate::kit::note::Note;

/// False: the entry has changed since it was read, or has gone.
pub(super) async fn mark_broken(
    connection: &Connection,
    path: &str,
    (content, stat): &Content,
) -> Result<bool, ZkError> {
    let mut note = Note::read(content).unwrap_or_default();
    note.broken = true;
    connection.replace(path, &note.to_bytes(), stat).await
}

/// False: the entry has changed since it was read, or has gone.
pub(super) async fn take_away(
    connection: &Connection,
    path: &str,
    seen: &Content,
) -> Result<bool, ZkError> {
    let (content, stat) = seen;
    if Note::read(content).is_none_or(|note| note.broken) {
        return connection.remove_if(path, stat).await;
    }
    match mark_broken(connection, path, seen).await {
        // Its keeper may see the mark, and remove it first.
        Ok(true) => connection.remove(path).await.map(|_| true),
        // A user who may delete the node need not have the right to write it.
        Err(ZkError::Call(Driver::NoAuth)) => connection.remove_if(path, stat).await,
        not_marked => not_marked,
    }
}
