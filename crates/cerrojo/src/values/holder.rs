//! Holders and waiters, as a store reports them.

use std::{fmt, time::Duration};

use super::shown::Shown;
use crate::{Activity, LockName, OwnerId, Share};

/// A process's description of itself. It is shown to other clients, and decides nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Identity {
    /// The machine's host name.
    pub host: Option<String>,
    /// The process id, in the process's own namespace.
    pub pid: Option<u32>,
    /// A free text of the user's, such as a job's name; at most [`Identity::LABEL_MAX_BYTES`] bytes.
    pub label: Option<String>,
}

impl Identity {
    /// The longest label, in bytes.
    pub const LABEL_MAX_BYTES: usize = 256;
}

/// A store's report on a holder of a lock.
#[non_exhaustive]
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HolderInfo {
    /// The name of the lock.
    pub name: LockName,
    /// The first eight digits of the owner id. The whole id is a secret.
    pub owner: String,
    /// The fencing token, from a fenced store.
    pub token: Option<u64>,
    /// The holder's host, process and label.
    pub identity: Identity,
    /// How long it has been held, by the store's clock.
    pub held_for: Option<Duration>,
    /// The time until the lease ends unless renewed, by the store's clock.
    pub ends_in: Option<Duration>,
    /// Whether the lock was broken: renewals are refused.
    pub broken: bool,
    /// What the hold takes of the name. Unless it is exclusive, the name may have more holders.
    pub share: Share,
    /// Why it keeps the lock without working, if it has [said so](crate::Locker::set_activity).
    pub activity: Option<Activity>,
}

impl HolderInfo {
    /// The least that a store can tell; the other fields are filled in where it knows them.
    #[must_use]
    pub fn new(name: LockName, owner: &OwnerId) -> Self {
        Self {
            name,
            owner: owner.short(),
            token: None,
            identity: Identity::default(),
            held_for: None,
            ends_in: None,
            broken: false,
            share: Share::Exclusive,
            activity: None,
        }
    }
}

/// A store's report on a waiter for a lock. Two reports on one waiter are equal, however long it has waited.
#[non_exhaustive]
#[derive(Clone, Debug, Eq)]
pub struct WaiterInfo {
    /// A short text that tells waiters apart: the [`HolderInfo::owner`] of the coming grant.
    pub id: String,
    /// The waiter's host, process and label, as far as the store keeps them.
    pub identity: Identity,
    /// What the waiter asks for.
    pub share: Share,
    /// How long it has been in the queue. Unknown for a waiter of an earlier release.
    pub waited_for: Option<Duration>,
}

impl PartialEq for WaiterInfo {
    fn eq(&self, other: &Self) -> bool {
        (&self.id, &self.identity, self.share) == (&other.id, &other.identity, other.share)
    }
}

impl WaiterInfo {
    /// The waiter for an entry in the queue of etcd or ZooKeeper. They report no time, so `waited_for` uses our wall clock.
    #[cfg(any(feature = "etcd", feature = "zookeeper"))]
    pub(crate) fn of_entry(entry: HolderInfo, since_ms: Option<u64>) -> Self {
        let now_ms = crate::clock::wall_micros() / 1_000;
        let waited_for =
            since_ms.map(|since_ms| Duration::from_millis(now_ms.saturating_sub(since_ms)));
        Self { id: entry.owner, identity: entry.identity, share: entry.share, waited_for }
    }

    /// The greatest number of waiters that one call lists.
    pub const LISTED_MAX: usize = 1_000;

    /// The waiter that asks as `owner`.
    #[must_use]
    pub fn new(owner: &OwnerId, identity: Identity) -> Self {
        Self { id: owner.short(), identity, share: Share::Exclusive, waited_for: None }
    }
}

/// One line. Control characters in the holder's texts are escaped.
impl fmt::Display for HolderInfo {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.share {
            Share::Exclusive => f.write_str("held")?,
            Share::Shared => f.write_str("shared")?,
            Share::Permits(_) => write!(f, "{} permits held", self.share)?,
        }
        write!(f, " by {}", Who(&self.identity))?;
        if let Some(held_for) = self.held_for {
            write!(f, " for {:.1} s", held_for.as_secs_f64())?;
        }
        if let Some(token) = self.token {
            write!(f, ", token {token}")?;
        }
        self.activity.iter().try_for_each(|activity| write!(f, "; {activity}"))
    }
}

/// One line, with the id by which an operator removes the waiter. Control characters in its texts are escaped.
impl fmt::Display for WaiterInfo {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ", Who(&self.identity))?;
        match self.share {
            Share::Exclusive => f.write_str("wants it alone")?,
            Share::Shared => f.write_str("wants to share it")?,
            Share::Permits(_) => write!(f, "wants {} permits", self.share)?,
        }
        if let Some(waited_for) = self.waited_for {
            write!(f, " and has waited for {:.1} s", waited_for.as_secs_f64())?;
        }
        write!(f, ", waiter {}", Shown(&self.id))
    }
}

/// The host, the process and the label.
pub(super) struct Who<'a>(pub(super) &'a Identity);

impl fmt::Display for Who<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Identity { host, pid, label } = self.0;
        write!(f, "{}", Shown(host.as_deref().unwrap_or("an unknown host")))?;
        if let Some(pid) = pid {
            write!(f, " pid {pid}")?;
        }
        label.iter().try_for_each(|label| write!(f, " ({})", Shown(label)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_characters_in_an_identity_are_escaped() {
        let identity = Identity {
            host: Some("db\u{1b}[2J\r\n".to_owned()),
            pid: Some(7),
            label: Some("é \"a\\b\" \u{202e}\u{9b}1m".to_owned()),
        };
        let (name, owner) = ("job".parse().unwrap(), OwnerId::from_bytes([0; 16]));
        let holder = HolderInfo { identity, ..HolderInfo::new(name, &owner) };
        let shown = r#"held by db\u{1b}[2J\r\n pid 7 (é "a\b" \u{202e}\u{9b}1m)"#;
        assert_eq!(holder.to_string(), shown);
    }
}
