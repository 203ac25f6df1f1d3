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
    if !is_renewable(content) {
        return connection.remove_if(path, stat).await;
    }
    match mark_broken(connection, path, seen).await {
        Ok(true) => {}
        // A user who may delete the node need not have the right to write it.
        Err(ZkError::Call(Driver::NoAuth)) => return connection.remove_if(path, stat).await,
        // Only the reply may be lost. A mark alone would block the lock for its TTL.
        Err(error) if error.is_connection_loss() => {
            let now = connection.read(path).await.unwrap_or_default();
            now.filter(|(content, _)| !is_renewable(content)).ok_or(error)?;
        }
        not_marked => return not_marked,
    }
    match connection.remove(path).await {
        Err(error) if error.is_certain() => Err(ZkError::OnlyBroken(Box::new(error))),
        // Its keeper may see the mark, and remove it first.
        removed => removed.map(|_| true),
    }
}

/// Whether it is an entry of ours without the mark.
fn is_renewable(content: &[u8]) -> bool {
    Note::read(content).is_some_and(|note| !note.broken)
}
