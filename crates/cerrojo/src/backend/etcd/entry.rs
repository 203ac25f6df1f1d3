//! A place in a line.

use std::{
    fmt,
    num::NonZeroU64,
    sync::{Arc, Mutex, PoisonError},
};

use super::{
    error::EtcdError,
    keys::line_of,
    wire::{KeyValue, Keys},
};
use crate::{
    Identity,
    kit::sessions::{Note, Place},
};

/// A place in the line of a lock. Who holds thousands of locks has as many of them.
#[derive(Clone)]
pub struct Entry {
    pub(super) key: Box<[u8]>,
    /// From which it hangs.
    pub(super) lease: i64,
    /// The revision that made it, by which places are ordered.
    pub(super) number: NonZeroU64,
    /// The one that changed it last, and what stands in it, as far as we know.
    pub(super) changed: i64,
    pub(super) note: Arc<[u8]>,
    /// The key of the one before.
    pub(super) before: Option<Box<[u8]>>,
    /// Whether it was seen to be the first. It is so for as long as it is there: who comes later is behind it.
    pub(super) is_first: bool,
    /// Whether it was found by its owner id, and so may hang from a lease that is there for nothing else.
    pub(super) may_stand: bool,
}

impl fmt::Debug for Entry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // The keys have their owners in them.
        f.debug_struct("Entry").field("number", &self.number).finish_non_exhaustive()
    }
}

impl Entry {
    pub(super) fn new(found: KeyValue) -> Result<Self, EtcdError> {
        let note = found.value.into();
        Self::made((&found.key, found.lease), found.create_revision, note)
            .map(|entry| Self { changed: found.mod_revision, ..entry })
    }

    /// One that this revision has made, in this lease.
    pub(super) fn made(
        (key, lease): (&[u8], i64),
        revision: i64,
        note: Arc<[u8]>,
    ) -> Result<Self, EtcdError> {
        let number = NonZeroU64::new(revision.cast_unsigned());
        let number = number.ok_or(EtcdError::Answer("a key that was never made"))?;
        let (key, before, changed) = (key.into(), None, revision);
        Ok(Self { key, lease, number, changed, note, before, is_first: false, may_stand: false })
    }

    /// All places in its line.
    pub(super) fn line(&self) -> Keys {
        line_of(&self.key)
    }

    pub(super) fn created(&self) -> i64 {
        self.number.get().cast_signed()
    }

    pub(super) fn behind(&mut self, before: Option<KeyValue>) -> Place {
        self.before = before.map(|before| before.key.into());
        self.is_first = self.before.is_none();
        if self.is_first { Place::First } else { Place::Behind }
    }

    /// It was looked at, and changed by that revision.
    pub(super) fn saw(&mut self, changed: i64, note: &[u8]) {
        self.changed = changed;
        if *self.note != *note {
            self.note = note.into();
        }
    }
}

/// What stands in new places. It is mostly the same for all of a process, and there once.
#[derive(Default)]
pub(super) struct Notes(Mutex<Option<Written>>);

/// Of whom, and what.
type Written = (Arc<Identity>, Arc<[u8]>);

impl Notes {
    pub(super) fn of(&self, identity: &Arc<Identity>) -> Arc<[u8]> {
        let mut last = self.0.lock().unwrap_or_else(PoisonError::into_inner);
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

pub(super) fn is_broken(note: &[u8]) -> bool {
    Note::read(note).is_some_and(|note| note.broken)
}

pub(super) fn moves(note: &[u8]) -> u32 {
    Note::read(note).map_or(0, |note| note.moves)
}
