//! What a session knows of the keys that it has made.
//!
//! etcd's index keeps a deleted key until the next compaction, and each read or condition over a range visits it. Every acquisition has a
//! new key, so a lock would get slower with each one. But only one session makes the keys that begin with `NAME/LEASE/`. While it knows
//! that they have all gone, its conditions leave that part of the queue out.
//!
//! A key counts from before its request is sent, until an answer says that it was not made or has been deleted. So a count is never too
//! low. It stays too high after an error, and if another session deletes the key: the whole queue is then checked, for as long as this
//! session lives.

use std::{
    collections::{HashMap, hash_map},
    hash::BuildHasher,
};

use super::wire::Keys;
use crate::runtime::mutex::Mutex;

/// The most counts of one session. Queues share them.
const COUNTS_MAX: u64 = 1_024;

/// How many exclusive entries that a session has made may exist.
#[derive(Debug, Default)]
pub(super) struct OwnKeys(Mutex<HashMap<u64, Count>>);

#[derive(Debug, Default)]
struct Count {
    keys: u64,
    /// The hash of the queue whose last key was added alone, until another key is added to that queue.
    alone: Option<u64>,
}

fn hash(queue: &Keys) -> u64 {
    rapidhash::quality::SeedableState::fixed().hash_one(queue)
}

impl OwnKeys {
    /// Counts a key that is about to be made. True: the session has no others in this queue than the `known` ones of the caller.
    pub(super) fn add(&self, queue: &Keys, known: u64) -> bool {
        let (hash, mut counts) = (hash(queue), self.0.lock());
        let count = counts.entry(hash % COUNTS_MAX).or_default();
        let is_alone = count.keys == known;
        count.keys += 1;
        count.alone = if is_alone { Some(hash) } else { count.alone.filter(|it| *it != hash) };
        is_alone
    }

    /// Whether no key was added to this queue since [`Self::add`] said true. One that was may have overtaken the caller's.
    pub(super) fn has_stayed_alone(&self, queue: &Keys) -> bool {
        let hash = hash(queue);
        self.0.lock().get(&(hash % COUNTS_MAX)).is_some_and(|count| count.alone == Some(hash))
    }

    /// A key that was added has been deleted, or was not made.
    pub(super) fn remove(&self, queue: &Keys) {
        if let hash_map::Entry::Occupied(mut count) = self.0.lock().entry(hash(queue) % COUNTS_MAX)
        {
            count.get_mut().keys -= 1;
            if count.get().keys == 0 {
                count.remove();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn queue(number: u64) -> Keys {
        Keys::beginning_with(format!("{number}/").as_bytes())
    }

    #[test]
    fn a_key_is_alone_only_if_all_before_it_have_gone() {
        let (own, queue) = (OwnKeys::default(), queue(0));
        assert!(own.add(&queue, 0) && own.has_stayed_alone(&queue));
        assert!(own.add(&queue, 1), "a swap knows the key that it replaces");
        own.remove(&queue);
        assert!(!own.add(&queue, 0));
        own.remove(&queue);
        own.remove(&queue);
        assert!(own.0.lock().is_empty() && own.add(&queue, 0));
    }

    #[test]
    fn a_later_key_of_the_same_queue_is_noticed_even_if_it_has_gone_again() {
        let own = OwnKeys::default();
        assert!(own.add(&queue(0), 0));
        for other in 1..COUNTS_MAX * 10 {
            own.add(&queue(other), 0);
        }
        assert!(own.has_stayed_alone(&queue(0)) && own.0.lock().len() as u64 <= COUNTS_MAX);
        own.add(&queue(0), 0);
        own.remove(&queue(0));
        assert!(!own.has_stayed_alone(&queue(0)));
    }
}
