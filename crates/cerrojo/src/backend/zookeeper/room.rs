//! How an entry that is not exclusive waits until its position may have changed.

use std::time::Duration;

use futures_util::future::{select_all, try_join_all};

use super::{
    connection::next_event, entry::Entry, error::ZkError, holders::is_downgraded,
    position::position_in, session::ZooKeeperSession,
};
use crate::{
    Share, clock,
    sessions::{Blockers, Position},
};

/// These hold no reference to the session while they wait, so that it can be closed.
impl ZooKeeperSession {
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
        if events.is_empty() { Ok(()) } else { select_all(events).await.0 }
    }

    async fn wait_for_queue(&self, entry: &mut Entry) -> Result<(), ZkError> {
        let watched = self.connection()?.watch_queue(entry.parts().0).await?;
        let Some((queue, watcher)) = watched else { return Ok(()) };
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
