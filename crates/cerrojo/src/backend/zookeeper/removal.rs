//! Removes an entry that another process may keep.
//!
//! A keeper's heartbeats do not change its node, so a late deletion would undo them. So the entry is marked as broken first. A late
//! mark ends no lease early, and after the mark no renewal succeeds.
//!
//! A waiter's entry is only marked, and the waiter removes it. A deletion would not tell it why its entry has gone.

use std::time::Duration;

use zookeeper_client::Error as Driver;

use super::{
    connection::{Connection, Content, next_event},
    error::ZkError,
    shared_connection::SharedConnection,
};
use crate::{clock, runtime::rng, spi::note::Note};

/// The pause after a watch has failed.
const PAUSE: Duration = Duration::from_secs(1);

/// Marks a waiter's entry. False: it has changed since it was read, or has gone.
pub(super) async fn dismiss(
    connection: &Connection,
    path: &str,
    (content, stat): &Content,
) -> Result<bool, ZkError> {
    let note = Note::dismissing(content).ok_or_else(|| ZkError::ForeignWaiter(path.to_owned()))?;
    connection.replace(path, &note.to_bytes(), stat).await
}

/// Ready when the entry has that mark. It holds no reference to the session while it waits, so that the session can be closed.
pub(super) async fn until_dismissed(session: SharedConnection, path: Box<str>) {
    while let Some(connection) = session.get() {
        let watched = Box::pin(connection.watch(&path)).await;
        drop(connection);
        match watched {
            Ok(Some((content, _))) if Note::is_dismissal(&content) => return,
            Ok(Some((_, watcher))) => {
                if next_event(watcher).await.is_err() {
                    break;
                }
            }
            Ok(None) => break,
            Err(_) => clock::sleep(rng::jitter(PAUSE)).await,
        }
    }
    std::future::pending::<()>().await;
}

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
