//! Reading an entry's position, and waiting until it may have changed.

use std::time::Duration;

use futures_util::future::{select_all, try_join_all};

use super::{
    entry::{Entry, is_broken},
    error::EtcdError,
    session::{EtcdSession, PAUSE},
    watches::{Broken, Subject, Urgency, Watch},
    wire::{KeyValue, RangeRequest},
};
use crate::{
    Share, clock,
    runtime::rng,
    sessions::{Blockers, Position},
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
        let position = entry.behind(found);
        entry.saw(own.mod_revision, &own.value);
        Ok(if is_broken(&entry.note) { Position::Gone } else { position })
    }

    /// Watches what blocks the entry, then checks that it had not changed before.
    pub(super) async fn await_turn(&self, entry: &mut Entry) -> Result<Position, EtcdError> {
        let watched = subjects(entry);
        if watched.is_empty() {
            return self.position(entry).await;
        }
        let watches = watched.iter().map(|subject| self.store.watches.of(subject, Urgency::Waiter));
        let watches = try_join_all(watches).await;
        let position = self.position(entry).await?;
        if position != Position::Behind || subjects(entry) != watched {
            return Ok(position);
        }
        drop(watched);
        let Ok(watches) = watches else {
            clock::sleep(rng::jitter(PAUSE)).await;
            return Ok(position);
        };
        any_event(watches).await;
        if let Blockers::Many(pause) = entry.outlook.blockers
            && pause > Duration::ZERO
        {
            clock::sleep(pause).await;
        }
        self.position(entry).await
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

/// There must be a watch.
async fn any_event(mut watches: Vec<Watch>) {
    let events = watches.iter_mut().map(|watch| Box::pin(watch.event()));
    // A broken watch is handled alike: a new one follows the next read.
    let (Ok(()) | Err(Broken), ..) = select_all(events).await;
}
