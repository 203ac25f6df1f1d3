//! An entry in a lock's queue.

use std::{fmt, num::NonZeroU64, sync::Arc};

use super::{
    batch::Lane,
    error::{CallError, EtcdError},
    keys::{asked_share, queue_of},
    wire::{KeyValue, Keys, RangeRequest},
};
use crate::{
    Identity, Share,
    runtime::mutex::Mutex,
    sessions::{Outlook, Position},
    spi::{Request, note::Note},
};

/// An entry in a lock's queue. It is small, because a process may have thousands.
#[derive(Clone)]
pub struct Entry {
    pub(super) key: Box<[u8]>,
    /// The lease of the key.
    pub(super) lease: i64,
    /// The revision that created the key. It orders the queue.
    pub(super) number: NonZeroU64,
    /// The last known revision that changed the key.
    pub(super) changed: i64,
    pub(super) note: Arc<[u8]>,
    /// The entry's share at the last read.
    pub(super) share: Share,
    /// Whether the entry holds, or which keys block it.
    pub(super) outlook: Outlook<Box<[u8]>>,
    /// Whether it was found by its owner id, and so may have a lease of its own.
    pub(super) may_be_detached: bool,
}

impl fmt::Debug for Entry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // The keys have their owners in them.
        f.debug_struct("Entry").field("number", &self.number).finish_non_exhaustive()
    }
}

impl Entry {
    pub(super) fn new(found: KeyValue) -> Result<Self, EtcdError> {
        let (share, note) = (share_of(&found), found.value.into());
        Self::made((&found.key, found.lease), found.create_revision, (share, note))
            .map(|entry| Self { changed: found.mod_revision, ..entry })
    }

    /// An entry that this revision has created, in this lease.
    pub(super) fn made(
        (key, lease): (&[u8], i64),
        revision: i64,
        (share, note): (Share, Arc<[u8]>),
    ) -> Result<Self, EtcdError> {
        let number = NonZeroU64::new(revision.cast_unsigned());
        let number = number.ok_or(CallError::Answer("the key has no create revision".into()))?;
        let (key, outlook, changed) = (key.into(), Outlook::unknown(), revision);
        Ok(Self { key, lease, number, changed, note, share, outlook, may_be_detached: false })
    }

    /// Reads the newest entry and those that decide its position, newest first: one for an exclusive entry, otherwise all.
    pub(super) fn deciding(queue: &Keys, share: Share) -> RangeRequest {
        RangeRequest::youngest(queue, if share.is_exclusive() { 2 } else { 0 })
    }

    /// The keys of its queue.
    pub(super) fn queue(&self) -> Keys {
        queue_of(&self.key)
    }

    pub(super) fn lane(&self) -> Lane {
        if self.outlook.holds() { Lane::Keeping } else { Lane::Asking }
    }

    pub(super) fn created(&self) -> i64 {
        self.number.get().cast_signed()
    }

    /// Its position behind these entries, which come newest first.
    pub(super) fn behind(
        &mut self,
        mut before: impl DoubleEndedIterator<Item = KeyValue>,
    ) -> Position {
        self.outlook = match self.share {
            Share::Exclusive => Outlook::behind(before.next().map(|before| before.key.into())),
            own => {
                let (shares, mut keys): (Vec<_>, Vec<_>) =
                    before.rev().map(|before| (share_of(&before), before.key)).unzip();
                Outlook::of(&shares, own, |few| keys.drain(few).map(Into::into).collect())
            }
        };
        if self.outlook.holds() { Position::First } else { Position::Behind }
    }

    /// Records the result of a read.
    pub(super) fn saw(&mut self, changed: i64, note: &[u8]) {
        self.changed = changed;
        if *self.note != *note {
            self.note = note.into();
            if Note::read(note).is_some_and(|note| note.downgraded) {
                self.share = Share::Shared;
            }
        }
    }
}

/// Caches the content of new entries, which is usually the same within a process.
#[derive(Default)]
pub(super) struct Notes(Mutex<Option<EncodedIdentity>>);

/// An identity and its encoding.
type EncodedIdentity = (Arc<Identity>, Arc<[u8]>);

impl Notes {
    /// The entry of a request that may wait says when it came.
    pub(super) fn of(&self, request: &Request) -> Arc<[u8]> {
        let identity = request.identity();
        if request.is_waiting() {
            return Note::of_waiter(identity).to_bytes().into();
        }
        let mut last = self.0.lock();
        if let Some((of, note)) = &*last
            && Arc::ptr_eq(of, identity)
        {
            return Arc::clone(note);
        }
        let note = Note::new(identity).to_bytes().into();
        let (_, note) = last.insert((Arc::clone(identity), note));
        Arc::clone(note)
    }
}

/// What an entry takes of its lock now.
pub(super) fn share_of(entry: &KeyValue) -> Share {
    let is_downgraded = || Note::read(&entry.value).is_some_and(|note| note.downgraded);
    match asked_share(&entry.key) {
        Share::Exclusive if is_downgraded() => Share::Shared,
        share => share,
    }
}

pub(super) fn is_broken(note: &[u8]) -> bool {
    Note::read(note).is_some_and(|note| note.broken)
}

pub(super) fn moves(note: &[u8]) -> u32 {
    Note::read(note).map_or(0, |note| note.moves)
}

/// A copy of the note with one more move counted.
pub(super) fn moved_once_more(note: &[u8]) -> Vec<u8> {
    let mut note = Note::read(note).unwrap_or_default();
    note.moves = note.moves.wrapping_add(1);
    note.to_bytes()
}
