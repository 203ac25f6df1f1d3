//! The names of entries, and their order.

use std::ops::Range;

use crate::{
    OwnerId, Share,
    sessions::{Outlook, count_holders, decode_share, encode_share},
};

/// The id of the session that an entry belongs to.
pub(super) type SessionNumber = i64;

/// How many digits the servers write behind the name of a sequential node.
const DIGITS: usize = 10;

/// How the names of an owner's entries in a session begin. It has the form of Curator's protected nodes, which are ordered by the
/// text after `lock-`. kazoo can be configured to accept `-lock-`.
pub(super) fn prefix(owner: OwnerId, session: SessionNumber) -> String {
    format!("_c_{}-{session:016x}-lock-", owner.to_hex())
}

/// A new entry's name before its sequence number. `serial` counts the session's entries: names never repeat, so a late request does
/// nothing. The share is in the name, so that one list of the queue decides a grant.
///
/// Both stand behind the first `-lock-`, where a 0.1.0 (9c80fe4) client stops reading, and before the last, where Curator and kazoo begin.
pub(super) fn new_name(prefix: &str, serial: u64, share: Share) -> String {
    format!("{prefix}{serial:x}{}-lock-", encode_share(share))
}

/// The name of the entry that replaces `old` in a move.
pub(super) fn successor(prefix: &str, serial: u64, old: &str) -> String {
    new_name(prefix, serial, asked_share(old)) + digits(old).unwrap_or_default()
}

/// The share that an entry has asked for. Another program's is exclusive.
pub(super) fn asked_share(node: &str) -> Share {
    let ours = || {
        let (owner, rest) = node.strip_prefix("_c_")?.split_once('-')?;
        let (before, _) = rest.rsplit_once("-lock-")?;
        owner.parse::<OwnerId>().is_ok().then(|| decode_share(before))
    };
    ours().unwrap_or_default()
}

/// The owner of an entry. `None` for another program's.
pub(super) fn owner_of(node: &str) -> Option<OwnerId> {
    let (owner, rest) = node.strip_prefix("_c_")?.split_once('-')?;
    let owner = owner.parse().ok()?;
    let (session, _) = rest.split_once("-lock-")?;
    let session = u64::from_str_radix(session, 16).ok()?;
    node.starts_with(&prefix(owner, session.cast_signed())).then_some(owner)
}

/// A number for an entry's name, which each move changes. It is FNV-1a, so that all releases agree on it.
pub(super) fn version_of(node: &str) -> u64 {
    let step = |hash: u64, byte| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
    node.bytes().fold(0xcbf2_9ce4_8422_2325, step) | 1
}

/// The sequence number in an entry's name, with its sign.
pub(super) fn digits(node: &str) -> Option<&str> {
    let at = node.len().checked_sub(DIGITS)?;
    let signed = node.get(..at)?.strip_suffix('-').filter(|before| before.ends_with(['-', '_']));
    let digits = signed.map_or(at, str::len);
    node.get(digits..).filter(|digits| digits.parse::<i32>().is_ok())
}

/// The sequence number. It wraps around after 2^31.
fn number(node: &str) -> Option<i32> {
    digits(node)?.parse().ok()
}

/// The entries of one lock, in the order in which they came, whatever program made them.
#[derive(Debug, Default)]
pub(super) struct Queue {
    entries: Vec<String>,
    /// Whether the first entry is known to be a reader's, whatever its name says. Only the first can be downgraded.
    is_downgraded: bool,
}

impl Queue {
    pub(super) fn of(nodes: Vec<String>) -> Self {
        let mut entries: Vec<_> =
            nodes.into_iter().filter_map(|node| Some((number(&node)?, node))).collect();
        // Entries that exist together are never 2^31 apart.
        let any = entries.first().map_or(0, |(number, _)| *number);
        entries.sort_by_key(|(number, _)| number.wrapping_sub(any));
        Self { entries: entries.into_iter().map(|(_, node)| node).collect(), is_downgraded: false }
    }

    fn shares(&self) -> impl Iterator<Item = Share> {
        self.entries.iter().enumerate().map(|(at, node)| match at == 0 && self.is_downgraded {
            true => Share::Shared,
            false => asked_share(node),
        })
    }

    /// Adds an entry that is not made yet, and returns its name.
    pub(super) fn suppose(&mut self, prefix: &str, share: Share) -> String {
        let node = new_name(prefix, 0, share) + &"0".repeat(DIGITS);
        self.entries.push(node.clone());
        node
    }

    pub(super) fn downgrade_first(&mut self) {
        self.is_downgraded = true;
    }

    pub(super) fn holders(&self) -> &[String] {
        self.entries.get(..count_holders(self.shares())).unwrap_or_default()
    }

    pub(super) fn waiters(&self) -> &[String] {
        self.entries.get(self.holders().len()..).unwrap_or_default()
    }

    /// The first entry, if it is an exclusive one of ours, and all from the second up to `node` are readers.
    pub(super) fn only_writer_before(&self, node: &str) -> Option<&str> {
        let (first, rest) = self.entries.split_first()?;
        let is_writer = asked_share(first).is_exclusive() && !self.is_downgraded;
        let mut readers = rest.iter().take_while(|entry| asked_share(entry) == Share::Shared);
        (is_writer && readers.any(|entry| entry == node) && owner_of(first).is_some())
            .then_some(first)
    }

    /// The prospects of an entry for this share. `None`: it is not in the queue.
    pub(super) fn outlook(&self, node: &str, share: Share) -> Option<Outlook<Box<str>>> {
        if share.is_exclusive() {
            return Some(Outlook::behind(self.before(node)?.map(Into::into)));
        }
        let at = self.entries.iter().position(|entry| entry == node)?;
        let before: Vec<_> = self.shares().take(at).collect();
        let names = |few: Range<usize>| {
            self.entries.get(few).unwrap_or_default().iter().map(|it| it.as_str().into()).collect()
        };
        Some(Outlook::of(&before, share, names))
    }

    /// This entry, or the one that has replaced it in a move.
    pub(super) fn same_as(&self, node: &str) -> Option<&str> {
        let (owner, place) = (owner_of(node), digits(node));
        let is_same = |entry: &&str| {
            *entry == node || owner.is_some() && digits(entry) == place && owner_of(entry) == owner
        };
        self.entries.iter().map(String::as_str).find(is_same)
    }

    /// The owner's earliest entry.
    pub(super) fn first_of(&self, owner: OwnerId) -> Option<&str> {
        let start = format!("_c_{}-", owner.to_hex());
        let is_own = |entry: &&str| entry.starts_with(&start) && owner_of(entry) == Some(owner);
        self.entries.iter().map(String::as_str).find(is_own)
    }

    pub(super) fn first(&self) -> Option<&str> {
        self.entries.first().map(String::as_str)
    }

    /// The predecessor of an entry. The outer `None`: the entry is not in the queue.
    pub(super) fn before(&self, node: &str) -> Option<Option<&str>> {
        let at = self.entries.iter().position(|entry| entry == node)?;
        Some(at.checked_sub(1).and_then(|at| self.entries.get(at)).map(String::as_str))
    }

    /// The entries whose names begin so.
    pub(super) fn with(&self, prefix: &str) -> Vec<&str> {
        self.entries.iter().map(String::as_str).filter(|entry| entry.starts_with(prefix)).collect()
    }

    pub(super) fn of_owner(&self, owner: OwnerId) -> Vec<&str> {
        self.entries
            .iter()
            .map(String::as_str)
            .filter(|entry| owner_of(entry) == Some(owner))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn queue(nodes: &[&str]) -> Queue {
        Queue::of(nodes.iter().map(|node| (*node).to_owned()).collect())
    }

    #[test]
    fn entries_are_in_order_whoever_made_them() {
        let ours = format!("{}0000000007", prefix(OwnerId::random(), -2));
        let kazoo = "aa__lock__0000000008";
        let curator = "_c_3f0c7a4e-0000-4000-8000-000000000000-lock-0000000006";
        let queue = queue(&[kazoo, "config", &ours, curator, "-lock-000000001x", "é0000000"]);
        assert_eq!(queue.entries, [curator, &ours, kazoo]);
        assert_eq!(queue.first(), Some(curator));
        assert_eq!(queue.before(curator), Some(None));
        assert_eq!(queue.before(kazoo), Some(Some(ours.as_str())));
        assert_eq!(queue.before("config"), None);
    }

    #[test]
    fn the_order_survives_the_wrap_of_sequence_numbers() {
        let numbers = ["2147483646", "2147483647", "-2147483648", "-2147483647"];
        let nodes = numbers.map(|number| format!("_c_a-lock-{number}"));
        let [first, second, third, fourth] = nodes.each_ref().map(String::as_str);
        assert_eq!(queue(&[third, first, fourth, second]).entries, [first, second, third, fourth]);
        let nodes = ["x-lock--000000001", "x-lock-0000000000", "x__lock__0000000001"];
        assert_eq!(queue(&nodes).entries, nodes);
    }

    #[test]
    fn an_entry_says_whose_it_is() {
        let (owner, other) = (OwnerId::random(), OwnerId::random());
        let node = format!("{}0000000001", prefix(owner, -7));
        assert_eq!(owner_of(&node), Some(owner));
        let queue = queue(&[&node, &format!("{}0000000002", prefix(other, 7))]);
        assert_eq!(queue.of_owner(owner), [node.as_str()]);
        assert_eq!(queue.with(&prefix(owner, 7)).len(), 0);
        assert_eq!(queue.with(&prefix(owner, -7)).len(), 1);
        let curator = "_c_3f0c7a4e-0000-4000-8000-000000000000-lock-0000000006";
        assert_eq!(owner_of(curator), None);
        assert_eq!(digits(&node), Some("0000000001"));
    }

    #[test]
    fn a_share_is_in_the_name_through_all_moves_and_others_read_the_same_position() {
        let owner = OwnerId::random();
        let most = Share::permits(Share::HOLDERS_MAX, Share::HOLDERS_MAX).unwrap();
        for share in [Share::Exclusive, Share::Shared, most] {
            for digits in ["0000000001", "-2147483648"] {
                let first = format!("{}{digits}", new_name(&prefix(owner, 7), 1, share));
                let moved = successor(&prefix(owner, 8), u64::MAX, &first);
                for node in [&first, &moved, &successor(&prefix(owner, 7), 9, &moved)] {
                    assert_eq!((asked_share(node), owner_of(node)), (share, Some(owner)));
                    assert_eq!(node.rsplit_once("-lock-").map(|(_, it)| it), Some(digits));
                    assert_eq!(queue(&[node]).same_as(&first), Some(node.as_str()));
                }
            }
        }
        let curator = "_c_3f0c7a4e-0000-4000-8000-000000000000-shared-lock-0000000006";
        assert_eq!(asked_share(curator), Share::Exclusive);
    }

    #[test]
    fn a_successor_has_the_same_owner_and_position_and_another_name() {
        let owner = OwnerId::random();
        for digits in ["0000000001", "-000000001", "-2147483648"] {
            let first = format!("{}{digits}", prefix(owner, 7));
            let moved = successor(&prefix(owner, 8), 1, &first);
            let back = successor(&prefix(owner, 7), 2, &moved);
            assert_ne!(back, first);
            for node in [&first, &moved, &back] {
                assert_eq!((owner_of(node), super::digits(node)), (Some(owner), Some(digits)));
                // As Curator and kazoo find an entry's position.
                assert_eq!(node.rsplit_once("-lock-").map(|(_, position)| position), Some(digits));
            }
            assert_eq!(queue(&[&back]).with(&prefix(owner, 7)), [back.as_str()]);
        }
    }
}
