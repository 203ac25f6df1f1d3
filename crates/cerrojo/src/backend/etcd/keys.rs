//! The names of our keys.
//!
//! An entry's key is `PREFIX NAME / LEASE / OWNER`. The name is encoded without slashes, the lease is hexadecimal.
//! A share follows the lease, as in `7f-shared`.
//! etcd's own client uses `PREFIX NAME / LEASE`. Both read all keys that begin with `PREFIX NAME /`.
//!
//! The share is in the key, because a 0.1.0 (9c80fe4) client drops unknown fields of the value when it breaks a lock. A
//! downgrade is marked in the value, because a new key would have a new position. If that mark is dropped, the entry is
//! exclusive again, which admits nobody.

use super::wire::{KeyValue, Keys};
use crate::{
    LockName, OwnerId, Result, Share,
    sessions::{decode_name, decode_share, encode_name, encode_share},
};

/// The longest prefix, in bytes.
const PREFIX_BYTES_MAX: usize = 256;

/// All keys with one prefix. No encoded lock name contains `!`.
#[derive(Clone, Debug)]
pub(super) struct KeySpace(String);

impl KeySpace {
    pub(super) fn new(prefix: String) -> Result<Self, String> {
        let is_visible = !prefix.chars().any(char::is_control);
        match is_visible && prefix.len() <= PREFIX_BYTES_MAX {
            true => Ok(Self(prefix)),
            false => Err(format!(
                "the prefix {prefix:?} must be visible characters, at most {PREFIX_BYTES_MAX} bytes"
            )),
        }
    }

    #[cfg(test)]
    pub(super) fn prefix(&self) -> &str {
        &self.0
    }

    /// The key of the store's id.
    pub(super) fn store(&self) -> Vec<u8> {
        format!("{}!store", self.0).into_bytes()
    }

    /// The key that exists as long as the session.
    pub(super) fn session(&self, lease: i64) -> Vec<u8> {
        format!("{}!session/{lease:x}", self.0).into_bytes()
    }

    /// The key of a job's record. The name is not encoded, so that keys and names have the same order.
    pub(super) fn job(&self, name: &str) -> Vec<u8> {
        format!("{}!job/{name}", self.0).into_bytes()
    }

    pub(super) fn jobs(&self) -> Keys {
        Keys::beginning_with(&self.job(""))
    }

    pub(super) fn job_of(&self, key: &[u8]) -> Option<LockName> {
        std::str::from_utf8(key.strip_prefix(self.job("").as_slice())?).ok()?.parse().ok()
    }

    /// A key before all queues, and behind all keys with `!`.
    pub(super) fn start_of_queues(&self) -> Vec<u8> {
        format!("{}#", self.0).into_bytes()
    }

    /// The keys of a lock's queue.
    pub(super) fn queue(&self, name: &LockName) -> Keys {
        Keys::beginning_with(format!("{}{}/", self.0, encode_name(name)).as_bytes())
    }

    /// The key of one entry.
    pub(super) fn entry(
        &self,
        name: &LockName,
        (lease, share): (i64, Share),
        owner: OwnerId,
    ) -> Vec<u8> {
        let (name, share) = (encode_name(name), encode_share(share));
        format!("{}{name}/{lease:x}{share}/{}", self.0, owner.to_hex()).into_bytes()
    }

    /// The part of a lock's queue with the exclusive entries that were made in this lease.
    pub(super) fn made_in(&self, name: &LockName, lease: i64) -> Keys {
        Keys::beginning_with(format!("{}{}/{lease:x}/", self.0, encode_name(name)).as_bytes())
    }

    /// All keys of the store.
    pub(super) fn all(&self) -> Keys {
        Keys::beginning_with(self.0.as_bytes())
    }

    /// The lock that a key is an entry of, if any.
    pub(super) fn lock_of(&self, key: &KeyValue) -> Option<LockName> {
        let behind = std::str::from_utf8(&key.key).ok()?.strip_prefix(&self.0)?;
        let (name, _) = behind.split_once('/')?;
        decode_name(name).filter(|_| key.lease != 0)
    }
}

/// The keys of the queue that this entry of ours is in.
pub(super) fn queue_of(entry: &[u8]) -> Keys {
    let slashes = entry.iter().enumerate().rev().filter(|(_, byte)| **byte == b'/');
    let end = slashes.map(|(at, _)| at + 1).nth(1);
    Keys::beginning_with(end.and_then(|end| entry.get(..end)).unwrap_or(entry))
}

/// Whether this key is that of an exclusive entry that was made in this lease.
pub(super) fn is_made_in(entry: &[u8], lease: i64) -> bool {
    entry.rsplit(|byte| *byte == b'/').nth(1) == Some(format!("{lease:x}").as_bytes())
}

/// The owner of an entry. `None` for another program's.
pub(super) fn owner_of(key: &[u8]) -> Option<OwnerId> {
    let (_, owner) = std::str::from_utf8(key).ok()?.rsplit_once('/')?;
    owner.parse().ok()
}

/// The share that an entry has asked for. Another program's is exclusive.
pub(super) fn asked_share(key: &[u8]) -> Share {
    let mut parts = std::str::from_utf8(key).unwrap_or_default().rsplit('/');
    match (parts.next(), parts.next()) {
        (Some(owner), Some(lease)) if owner.parse::<OwnerId>().is_ok() => decode_share(lease),
        _ => Share::Exclusive,
    }
}

/// The stored value of a detached session's key: the lock "stands" until its TTL ends. Other sessions have an empty
/// value.
pub(super) const DETACHED: &[u8] = b"stands";

#[cfg(test)]
mod tests {
    use super::*;

    fn key(text: &[u8]) -> KeyValue {
        KeyValue { key: text.to_vec(), lease: 7, ..KeyValue::default() }
    }

    #[test]
    fn an_entry_names_its_lock_and_owner() {
        let (space, owner) = (KeySpace::new("l/".to_owned()).unwrap(), OwnerId::random());
        let name: LockName = "a/b".parse().unwrap();
        let entry = space.entry(&name, (255, Share::Exclusive), owner);
        assert_eq!(entry, format!("l/a%2Fb/ff/{}", owner.to_hex()).into_bytes());
        assert_eq!(queue_of(&entry), space.queue(&name));
        assert!(space.made_in(&name, 255).contains(&entry) && is_made_in(&entry, 255));
        assert!(!space.made_in(&name, 15).contains(&entry) && !is_made_in(&entry, 15));
        assert_eq!((space.lock_of(&key(&entry)), owner_of(&entry)), (Some(name), Some(owner)));
    }

    #[test]
    fn an_entry_names_its_share_and_keeps_its_queue_and_owner() {
        let (space, owner) = (KeySpace::new("l/".to_owned()).unwrap(), OwnerId::random());
        let name: LockName = "a-shared".parse().unwrap();
        for share in [Share::Exclusive, Share::Shared, Share::permits(2, 4).unwrap()] {
            let entry = space.entry(&name, (255, share), owner);
            assert_eq!((asked_share(&entry), owner_of(&entry)), (share, Some(owner)));
            assert_eq!(queue_of(&entry), space.queue(&name));
        }
        assert_eq!(asked_share(b"l/a-shared/7"), Share::Exclusive);
    }

    #[test]
    fn other_keys_belong_to_no_lock() {
        let space = KeySpace::new("l/".to_owned()).unwrap();
        for other in [space.store(), space.session(7), b"l/a".to_vec(), b"m/a/7".to_vec()] {
            assert_eq!(space.lock_of(&key(&other)), None, "{other:?}");
        }
        assert_eq!(space.lock_of(&KeyValue { lease: 0, ..key(b"l/a/7") }), None);
        assert_eq!(owner_of(b"l/a/7"), None);
    }
}
