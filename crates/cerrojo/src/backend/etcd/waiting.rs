//! Waiting in the queue: reading an entry's position, and watching for a change.
//!
//! A watch event proves nothing: only a read or a conditional move grants the lock. A watch starts at the current revision, because etcd
//! serves watches from the past only ten times a second. A read then finds earlier changes.
//!
//! To remove a waiter, an operator marks its entry, and the waiter leaves. A deletion would not tell the waiter why its
//! entry has gone, and could hit a lock that has just been granted.

use std::{sync::Arc, time::Duration};

use futures_util::future::{select_all, try_join_all};

use super::{
    batch::Lane,
    client::EtcdClient,
    entry::{Entry, is_broken, moves},
    error::EtcdError,
    session::{EtcdSession, PAUSE},
    watches::{Broken, Subject, Urgency, Watch},
    wire::{KeyValue, RangeRequest},
};
use crate::{
    LockName, Share, clock,
    runtime::rng,
    sessions::{Blockers, Position},
    spi::note::Note,
};

impl EtcdSession {
    /// Proves that the entry exists in this session, and finds what blocks it, in one step. A holder reads only its
    /// own key: a range read scans every key that was ever in the queue.
    pub(super) async fn position(&self, entry: &mut Entry) -> Result<Position, EtcdError> {
        let look = match entry.outlook.holds() {
            true => RangeRequest::one(&entry.key),
            false => RangeRequest {
                max_create_revision: entry.created(),
                ..Entry::deciding(&entry.queue(), entry.share)
            },
        };
        let found = match entry.outlook.holds() || entry.share.is_exclusive() {
            true => self.store.batches.read(entry.lane(), look).await?,
            // A batch of whole queues could exceed the limit of an answer.
            false => self.store.link.ask(look).await?.kvs,
        };
        let mut found = found.into_iter();
        let is_ours = |own: &KeyValue| {
            (&*own.key, own.create_revision, own.lease)
                == (&*entry.key, entry.created(), self.lease)
        };
        let Some(own) = found.next().filter(is_ours) else { return Ok(Position::Gone) };
        // A lock that has moved into this session once more may be promised to another user of the owner id. Its keeper has to
        // follow it, as after any move.
        let has_held_here = entry.outlook.holds() && entry.lease == self.lease;
        if has_held_here && *own.value != *entry.note && moves(&own.value) != moves(&entry.note) {
            return Ok(Position::Gone);
        }
        let position = entry.behind(found);
        entry.lease = own.lease;
        entry.saw(own.mod_revision, &own.value);
        Ok(if is_broken(&entry.note) { Position::Gone } else { position })
    }

    /// Watches what blocks the entry, then checks that it had not changed before. `None`: it has changed since, and was not read again.
    pub(super) async fn wait_for_change(
        &self,
        entry: &mut Entry,
    ) -> Result<Option<Position>, EtcdError> {
        let watched = subjects(entry);
        if watched.is_empty() {
            return self.position(entry).await.map(Some);
        }
        let watches = watched.iter().map(|subject| self.store.watches.of(subject, Urgency::Waiter));
        let watches = try_join_all(watches).await;
        let position = self.position(entry).await?;
        if position != Position::Behind || subjects(entry) != watched {
            return Ok(Some(position));
        }
        drop(watched);
        let Ok(watches) = watches else {
            clock::sleep(rng::jitter(PAUSE)).await;
            return Ok(Some(position));
        };
        if any_event(watches).await.is_err() {
            // A new watch follows this read.
            return self.position(entry).await.map(Some);
        }
        if let Blockers::Many(pause) = entry.outlook.blockers
            && pause > Duration::ZERO
        {
            clock::sleep(pause).await;
        }
        Ok(None)
    }
}

/// What a waiter watches. A downgrade rewrites a key, and matters only to readers.
fn subjects(entry: &Entry) -> Vec<Subject> {
    let subject = match entry.share {
        Share::Shared => Subject::change_of,
        _ => Subject::deletion_of,
    };
    match &entry.outlook.blockers {
        Blockers::Nobody => Vec::new(),
        Blockers::These(keys) => keys.iter().map(|key| subject(key)).collect(),
        Blockers::Many(_) => vec![Subject::deletion_in(&entry.queue())],
    }
}

/// Waits for the first event of these watches, of which there must be at least one.
async fn any_event(mut watches: Vec<Watch>) -> Result<(), Broken> {
    let events = watches.iter_mut().map(|watch| Box::pin(watch.event()));
    select_all(events).await.0
}

impl EtcdClient {
    /// False: the entry has changed since it was read.
    pub(super) async fn dismiss(
        &self,
        name: &LockName,
        entry: &KeyValue,
    ) -> Result<bool, EtcdError> {
        let note =
            Note::dismissing(&entry.value).ok_or_else(|| EtcdError::ForeignWaiter(name.clone()))?;
        self.rewrite(entry, &note).await
    }

    /// Ready when the entry with this key has the mark.
    pub(super) async fn until_dismissed(self: Arc<Self>, key: Box<[u8]>) {
        loop {
            let watch = Box::pin(self.watches.of(&Subject::change_of(&key), Urgency::None)).await;
            let entry = Box::pin(self.batches.read(Lane::Asking, RangeRequest::one(&key))).await;
            match (watch, entry.map(|mut found| found.pop())) {
                (_, Ok(Some(entry))) if Note::is_dismissal(&entry.value) => return,
                (Ok(mut watch), Ok(_)) => drop(watch.event().await),
                _ => clock::sleep(rng::jitter(PAUSE)).await,
            }
        }
    }
}
