//! Holders and waiters, as a store reports them.

use std::{
    fmt::{self, Write},
    time::Duration,
};

use crate::{LockName, OwnerId, Share};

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
        }
    }
}

/// A store's report on a waiter for a lock.
#[non_exhaustive]
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WaiterInfo {
    /// A short text that tells waiters apart: the [`HolderInfo::owner`] of the coming grant.
    pub id: String,
    /// The waiter's host, process and label, as far as the store keeps them.
    pub identity: Identity,
    /// What the waiter asks for.
    pub share: Share,
}

impl WaiterInfo {
    /// For stores in which holder and waiters are entries of one queue.
    #[cfg(any(feature = "etcd", feature = "zookeeper"))]
    pub(crate) fn of_entry(entry: HolderInfo) -> Self {
        Self { id: entry.owner, identity: entry.identity, share: entry.share }
    }

    /// The greatest number of waiters that one call lists.
    pub const LISTED_MAX: usize = 1_000;

    /// The waiter that asks as `owner`.
    #[must_use]
    pub fn new(owner: &OwnerId, identity: Identity) -> Self {
        Self { id: owner.short(), identity, share: Share::Exclusive }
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
        write!(f, " by {}", Shown(self.identity.host.as_deref().unwrap_or("an unknown host")))?;
        if let Some(pid) = self.identity.pid {
            write!(f, " pid {pid}")?;
        }
        if let Some(label) = &self.identity.label {
            write!(f, " ({})", Shown(label))?;
        }
        if let Some(held_for) = self.held_for {
            write!(f, " for {:.1} s", held_for.as_secs_f64())?;
        }
        match self.token {
            Some(token) => write!(f, ", token {token}"),
            None => Ok(()),
        }
    }
}

/// Untrusted text, displayed with escapes.
struct Shown<'a>(&'a str);

impl fmt::Display for Shown<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.chars().try_for_each(|c| match acts(c) {
            true => write!(f, "{}", c.escape_default()),
            false => f.write_char(c),
        })
    }
}

/// Controls a terminal, ends a line, or turns the direction of what follows.
fn acts(c: char) -> bool {
    c.is_control()
        || matches!(c, '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_a_holder_says_of_itself_does_nothing_to_a_terminal() {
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
