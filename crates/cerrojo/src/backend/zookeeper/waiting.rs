//! Waiting until an entry's position may have changed.

use std::time::Duration;

use futures_util::future::{select_all, try_join_all};
use zookeeper_client::EventType;

use super::{
    connection::{WatchedQueue, next_event},
    entry::{Entry, position_in},
    error::ZkError,
    notes::is_downgraded,
    session::ZooKeeperSession,
};
use crate::{
    Share, clock,
    sessions::{Blockers, Position},
    spi::note::Note,
};

/// These methods hold no reference to the connection while they wait, so that the session can be closed.
impl ZooKeeperSession {
    /// Waits for the predecessor of an exclusive entry. Heartbeats are sent separately.
    pub(super) async fn wait_for_predecessor(
        &self,
        entry: &mut Entry,
    ) -> Result<Position, ZkError> {
        if let Some(before) = entry.blockers().pop() {
            let (lock, _) = entry.parts();
            // Hold no reference to the session while waiting, so that it can be closed.
            let watcher = if entry.is_next() {
                // The holder may have released meanwhile.
                let (watcher, queue) = self.connection()?.watch_in_queue(&before, lock).await?;
                match entry.position(&queue) {
                    Position::Behind => watcher,
                    position => return Ok(position),
                }
            } else {
                self.connection()?.watch(&before).await?.map(|(_, watcher)| watcher)
            };
            if let Some(watcher) = watcher {
                next_event(watcher).await?;
            }
        }
        let queue = self.connection()?.local_queue(entry.parts().0).await?;
        Ok(entry.position(&queue))
    }

    /// Waits for the predecessor of an exclusive entry that has only that one ahead. `None`: it has been deleted, by a release or a
    /// move. A move makes a node, so the entry is first unless the queue's next sequence number has grown. Each new entry ends the
    /// wait, so that the number is read again.
    pub(super) async fn wait_as_next(
        &self,
        entry: &mut Entry,
    ) -> Result<Option<Position>, ZkError> {
        let (connection, watched) = (self.connection()?, entry.blockers());
        let Some(before) = watched.first() else { return Ok(Some(Position::Behind)) };
        let (before, queue) =
            tokio::try_join!(connection.watch(before), connection.watch_queue(entry.parts().0))?;
        drop(connection);
        let Some(WatchedQueue { queue, next_number, watcher }) = queue else {
            return Ok(Some(Position::Gone));
        };
        let position = entry.position(&queue);
        drop(queue);
        let Some((_, before)) = before.filter(|_| entry.is_next() && entry.blockers() == watched)
        else {
            return Ok(Some(position));
        };
        let event = tokio::select! {
            biased;
            event = next_event(before) => event?,
            event = next_event(watcher) => return event.map(|_| Some(position)),
        };
        if event != EventType::NodeDeleted {
            return Ok(Some(position));
        }
        entry.unless_grown = next_number;
        Ok(None)
    }

    /// The position of a waiter that may enter. The list of the queue does not show an operator's mark, so this reads
    /// the entry.
    pub(super) async fn unless_dismissed(&self, entry: &mut Entry) -> Result<Position, ZkError> {
        let Some((content, _)) = self.connection()?.read(entry.path()).await? else {
            return Ok(Position::Gone);
        };
        entry.is_dismissed = Note::is_dismissal(&content);
        Ok(if entry.is_dismissed { Position::Gone } else { Position::First })
    }

    /// Waits until there may be room for a reader or for permits. Heartbeats are sent separately.
    pub(super) async fn wait_for_room(&self, entry: &mut Entry) -> Result<Position, ZkError> {
        match entry.outlook.blockers {
            Blockers::Nobody => {}
            Blockers::These(_) => self.wait_for_blockers(entry).await?,
            Blockers::Many(_) => self.wait_for_queue(entry).await?,
        }
        let connection = self.connection()?;
        let queue = connection.local_queue(entry.parts().0).await?;
        position_in(&connection, entry, queue).await
    }

    async fn wait_for_blockers(&self, entry: &Entry) -> Result<(), ZkError> {
        let (connection, paths) = (self.connection()?, entry.blockers());
        let watched = try_join_all(paths.iter().map(|path| connection.watch(path))).await?;
        drop((connection, paths));
        // Also if the writer was not first at the last read: it may have been granted and downgraded since.
        let awaits_downgrade = entry.share == Share::Shared;
        let mut events = Vec::new();
        for watched in watched {
            match watched {
                Some((content, _)) if awaits_downgrade && is_downgraded(&content) => return Ok(()),
                Some((_, watcher)) => events.push(Box::pin(next_event(watcher))),
                None => return Ok(()),
            }
        }
        if events.is_empty() { Ok(()) } else { select_all(events).await.0.map(drop) }
    }

    async fn wait_for_queue(&self, entry: &mut Entry) -> Result<(), ZkError> {
        let watched = self.connection()?.watch_queue(entry.parts().0).await?;
        let Some(WatchedQueue { queue, watcher, .. }) = watched else { return Ok(()) };
        let is_behind = entry.position(&queue) == Position::Behind;
        drop(queue);
        if is_behind && let Blockers::Many(pause) = entry.outlook.blockers {
            next_event(watcher).await?;
            if pause > Duration::ZERO {
                clock::sleep(pause).await;
            }
        }
        Ok(())
    }
}
