//! The form of keys and values: our own, and those of other libraries whose locks are to exclude ours.

use std::time::Duration;

use base64::{Engine, engine::general_purpose::STANDARD};

use crate::{Activity, HolderInfo, Identity, LockName, OwnerId, Share, spi::note};

/// The format of a lock's key and value, so that fleets can be mixed.
///
/// Another library's format does not name the holder. Its clients poll, so waiting costs more and is less fair.
/// docs/guides/from-redlock.md names the version of each library.
#[non_exhaustive]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Format {
    /// Cerrojo's own.
    #[default]
    Cerrojo,
    /// RedLock.NET: `redlock:NAME`, a GUID.
    RedLockNet,
    /// redsync for Go: `NAME`, 16 bytes in base64.
    Redsync,
    /// node-redlock: `NAME`, 16 bytes in hexadecimal.
    NodeRedlock,
    /// `Lock` of redis-py: `NAME`, a UUID in hexadecimal.
    RedisPy,
    /// rslock: `NAME`, 20 bytes.
    Rslock,
}

impl Format {
    /// Every format, by the name that a URL has for it.
    pub(crate) const ALL: [(&str, Self); 6] = [
        ("cerrojo", Self::Cerrojo),
        ("redlock.net", Self::RedLockNet),
        ("redsync", Self::Redsync),
        ("node-redlock", Self::NodeRedlock),
        ("redis-py", Self::RedisPy),
        ("rslock", Self::Rslock),
    ];

    /// Whether other libraries use it.
    pub(crate) fn is_foreign(self) -> bool {
        self != Self::Cerrojo
    }

    /// The text before the name in a lock's key.
    fn prefix(self) -> &'static str {
        match self {
            Self::RedLockNet => "redlock:",
            _ => "",
        }
    }

    /// The owner as the lock's value has it. Always of the same length.
    pub(crate) fn owner(self, owner: OwnerId) -> Vec<u8> {
        let bytes = owner.as_bytes();
        match self {
            Self::Cerrojo | Self::NodeRedlock | Self::RedisPy => owner.to_hex().into_bytes(),
            Self::RedLockNet => guid(&owner.to_hex()).into_bytes(),
            Self::Redsync => STANDARD.encode(bytes).into_bytes(),
            Self::Rslock => [bytes.as_slice(), &[0; 4]].concat(),
        }
    }

    pub(crate) fn owner_len(self) -> usize {
        self.owner(OwnerId::from_bytes([0; 16])).len()
    }

    /// Whether a value looks like one of this format, where its keys look like any other.
    fn may_have_written(self, value: &[u8]) -> bool {
        let value = value.strip_suffix(b"!").unwrap_or(value);
        let is_text = |is: fn(&u8) -> bool| value.len() == self.owner_len() && value.iter().all(is);
        match self {
            Self::Cerrojo | Self::RedLockNet => true,
            Self::NodeRedlock | Self::RedisPy => is_text(u8::is_ascii_hexdigit),
            Self::Redsync => is_text(|byte| byte.is_ascii_alphanumeric() || b"+/=".contains(byte)),
            Self::Rslock => value.len() == self.owner_len(),
        }
    }

    /// The holder's identity in a value. It is only shown. A foreign format has no room for it.
    pub(crate) fn details(self, identity: &Identity) -> Vec<u8> {
        if self.is_foreign() { Vec::new() } else { note::to_array(identity).into_bytes() }
    }

    /// The details of a request: its share stands before them, unless it is exclusive.
    pub(crate) fn details_with(self, share: Share, identity: &Identity) -> Vec<u8> {
        let details = self.details(identity);
        if share.is_exclusive() { details } else { [format!("{share} ").into(), details].concat() }
    }
}

/// Reads what [`Format::details_with`] writes.
pub(super) fn read_details(details: &str) -> (Share, (Identity, Option<Activity>)) {
    let (share, identity) = split_share(details);
    (share, note::from_array(identity))
}

fn split_share(details: &str) -> (Share, &str) {
    let split = details.split_once(' ').and_then(|(share, rest)| Some((share.parse().ok()?, rest)));
    split.unwrap_or((Share::Exclusive, details))
}

/// The end of the key of a job's record.
const JOB: &str = ":job";

/// The keys of one lock: all in one slot of a cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Keys {
    /// The keys of the lock, the queue and the waiters' requests, concatenated.
    text: String,
    /// Where the first two end.
    ends: [usize; 2],
}

impl Keys {
    /// The text between the first braces chooses the slot, so braces in the name are escaped. A `%` before the braces
    /// marks an escaped name, so no two names have the same keys.
    pub(crate) fn of(format: Format, space: &str, name: &LockName) -> Self {
        let mut text = String::with_capacity(3 * (space.len() + name.as_str().len()) + 48);
        let foreign = format.is_foreign().then(|| [format.prefix(), name.as_str()].concat());
        let braced = foreign.as_deref().unwrap_or(name.as_str());
        match &foreign {
            Some(lock) => text.push_str(lock),
            None => write_own_key(&mut text, space, braced),
        }
        let ends = [":line", ":wants"].map(|what| {
            let end = text.len();
            write_own_key(&mut text, space, braced);
            text.push_str(what);
            end
        });
        Self { text, ends }
    }

    pub(crate) fn all(&self) -> [&str; 3] {
        let [lock, queue] = self.ends;
        let (first_two, wants) = self.text.split_at(queue);
        let (lock, queue) = first_two.split_at(lock);
        [lock, queue, wants]
    }

    /// The lock and its queue.
    pub(crate) fn first_two(&self) -> [&str; 2] {
        let [lock, queue, _] = self.all();
        [lock, queue]
    }

    /// The record of the job with this lock, and the lock.
    pub(crate) fn job(&self) -> [String; 2] {
        let [lock, queue] = self.first_two();
        [[queue.trim_end_matches(":line"), JOB].concat(), lock.to_owned()]
    }

    /// For scripts that do not need the queue. The other keys may be on another node while a slot moves.
    pub(crate) fn lock(&self) -> [&str; 1] {
        let [lock, ..] = self.all();
        [lock]
    }
}

/// Whether a cluster would choose another slot by these braces than by the whole.
pub(crate) fn has_braces(name: &LockName) -> bool {
    name.as_str().contains(['{', '}'])
}

fn write_own_key(keys: &mut String, space: &str, text: &str) {
    if !text.bytes().any(|byte| matches!(byte, b'{' | b'}')) {
        return keys.extend([space, ":{", text, "}"]);
    }
    let escaped = text.replace('%', "%25").replace('{', "%7B").replace('}', "%7D");
    keys.extend([space, ":%{", &escaped, "}"]);
}

fn unbraced(text: &str) -> Option<String> {
    if let Some(escaped) = text.strip_prefix("%{").and_then(|text| text.strip_suffix('}')) {
        return Some(escaped.replace("%7B", "{").replace("%7D", "}").replace("%25", "%"));
    }
    Some(text.strip_prefix('{')?.strip_suffix('}')?.to_owned())
}

/// The keys that a SCAN looks for.
#[derive(Clone, Debug)]
pub(crate) struct Pattern {
    pub(super) glob: String,
    pub(super) of_type: &'static str,
}

/// The keys of all locks.
pub(crate) fn pattern(format: Format, space: &str) -> Pattern {
    let glob = match format.is_foreign() {
        true => format!("{}*", escape_glob(format.prefix())),
        false => format!("{}:*}}", escape_glob(space)),
    };
    Pattern { glob, of_type: "string" }
}

/// The keys of the records of all jobs.
pub(crate) fn job_pattern(space: &str) -> Pattern {
    Pattern { glob: format!("{}:*}}{JOB}", escape_glob(space)), of_type: "hash" }
}

/// The name of the job with this key.
pub(crate) fn job_of(format: Format, space: &str, key: &str) -> Option<LockName> {
    let braced = key.strip_prefix(space)?.strip_prefix(':')?.strip_suffix(JOB)?;
    unbraced(braced)?.strip_prefix(format.prefix())?.parse().ok()
}

fn escape_glob(text: &str) -> String {
    text.chars()
        .flat_map(|c| ['\\', c].into_iter().skip(usize::from(!"*?[]\\^".contains(c))))
        .collect()
}

/// The name of the lock with this key.
pub(crate) fn name_of(format: Format, space: &str, key: &str) -> Option<LockName> {
    let name = match format.is_foreign() {
        true => key.strip_prefix(format.prefix())?.to_owned(),
        false => unbraced(key.strip_prefix(space)?.strip_prefix(':')?)?,
    };
    name.parse().ok()
}

/// One holder's lease, as the server reports it. A share has a value of its own: `OWNER SINCE SHARE DETAILS`.
#[derive(Clone, Debug)]
pub(crate) struct LockState {
    pub(crate) pttl: i64,
    pub(crate) value: Vec<u8>,
    /// The server's time in ms.
    pub(crate) at: u64,
}

/// When a lease ends whose key has no expiry: `lua/value.lua` says so too.
const NEVER: u64 = 9_007_199_254_740_991;

impl LockState {
    /// By the server's clock, in ms.
    pub(crate) fn ends(&self) -> u64 {
        u64::try_from(self.pttl).map_or(NEVER, |left| self.at.saturating_add(left))
    }

    /// Whether it is the grant that was seen before. It may have been broken or downgraded since, or have another activity.
    pub(crate) fn is_grant_of(&self, before: &Self, owner_len: usize) -> bool {
        let parts = |seen: &Self| {
            let (owner, rest) = seen.value.split_at_checked(owner_len)?;
            Some((owner.to_vec(), rest.get(1..).unwrap_or_default().to_vec()))
        };
        let start = |seen: &Self| seen.start_and_details(owner_len).map(|(since, _)| since);
        let has_same_start = || match start(before) {
            None => start(self) == Some(0) && self.share(owner_len) == Share::Shared,
            before => start(self) == before,
        };
        self.value == before.value
            || parts(self).is_some_and(|now| parts(before) == Some(now))
            || self.owner(owner_len) == before.owner(owner_len) && has_same_start()
    }

    pub(crate) fn share(&self, owner_len: usize) -> Share {
        self.start_and_details(owner_len).map_or(Share::Exclusive, |(_, it)| split_share(it).0)
    }

    /// `SINCE DETAILS`, if the value has them. A start of 0 is unknown.
    fn start_and_details(&self, owner_len: usize) -> Option<(u64, &str)> {
        let text = std::str::from_utf8(self.value.get(owner_len + 1..)?).ok()?;
        let (since, details) = text.split_once(' ')?;
        Some((since.parse().ok()?, details))
    }

    pub(crate) fn owner(&self, owner_len: usize) -> &[u8] {
        self.value.get(..owner_len).unwrap_or(&self.value)
    }
}

/// Describes the holder. `None` if the value is no lock of this format.
pub(crate) fn holder(format: Format, name: &LockName, seen: &LockState) -> Option<HolderInfo> {
    let share = seen.share(format.owner_len());
    if share.is_exclusive() && !format.may_have_written(&seen.value) {
        return None;
    }
    let length = format.owner_len().min(seen.value.len());
    let (owner, rest) = seen.value.split_at_checked(length)?;
    let mut info = HolderInfo::new(name.clone(), &OwnerId::from_bytes([0; 16]));
    info.owner = shown(owner);
    info.ends_in = u64::try_from(seen.pttl).ok().map(Duration::from_millis);
    info.broken = rest.first() == Some(&b'!');
    info.share = share;
    if let Some((since, details)) = seen.start_and_details(length) {
        info.held_for = (since > 0).then(|| Duration::from_millis(seen.at.saturating_sub(since)));
        (info.identity, info.activity) = read_details(details).1;
    }
    Some(info)
}

/// The details by which `owner` shows this activity. `None`: it is not among the holders.
pub(crate) fn details_of(
    format: Format,
    holders: &[HolderInfo],
    owner: OwnerId,
    activity: Option<&Activity>,
) -> Option<String> {
    let id = shown(&format.owner(owner));
    holders
        .iter()
        .find(|holder| holder.owner == id)
        .map(|own| note::to_array_with(&own.identity, activity))
}

/// Enough to tell owners apart, not enough to act as one.
pub(crate) fn shown(owner: &[u8]) -> String {
    if owner.iter().all(u8::is_ascii_graphic) {
        return owner.iter().take(8).map(|byte| char::from(*byte)).collect();
    }
    owner.iter().take(4).map(|byte| format!("{byte:02x}")).collect()
}

/// 8-4-4-4-12 digits.
fn guid(hex: &str) -> String {
    let mut guid = String::with_capacity(36);
    for (at, digit) in hex.chars().enumerate() {
        if [8, 12, 16, 20].contains(&at) {
            guid.push('-');
        }
        guid.push(digit);
    }
    guid
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name(text: &str) -> LockName {
        text.parse().unwrap()
    }

    fn owner() -> OwnerId {
        "00112233445566778899aabbccddeeff".parse().unwrap()
    }

    #[test]
    fn owners_have_the_form_of_their_library() {
        let cases: [(Format, &[u8]); 6] = [
            (Format::Cerrojo, b"00112233445566778899aabbccddeeff"),
            (Format::RedLockNet, b"00112233-4455-6677-8899-aabbccddeeff"),
            (Format::Redsync, b"ABEiM0RVZneImaq7zN3u/w=="),
            (Format::NodeRedlock, b"00112233445566778899aabbccddeeff"),
            (Format::RedisPy, b"00112233445566778899aabbccddeeff"),
            (
                Format::Rslock,
                b"\x00\x11\x22\x33\x44\x55\x66\x77\x88\x99\xaa\xbb\xcc\xdd\xee\xff\0\0\0\0",
            ),
        ];
        for (format, wanted) in cases {
            assert_eq!(format.owner(owner()), wanted, "{format:?}");
            assert_eq!(format.owner_len(), wanted.len(), "{format:?}");
            assert!(format.may_have_written(wanted), "{format:?}");
        }
    }

    #[test]
    fn keys_of_one_lock_share_a_slot_and_those_of_two_differ() {
        let keys = |text: &str| Keys::of(Format::Cerrojo, "cerrojo", &name(text));
        assert_eq!(keys("a/b").all()[0], "cerrojo:{a/b}");
        assert_eq!(keys("a/b").all()[1], "cerrojo:{a/b}:line");
        assert_eq!(keys("{x}").all()[0], "cerrojo:%{%7Bx%7D}");
        let hostile = ["{x}", "%7Bx%7D", "x}", "{", "}", "%", "%25", "x}:line", "x"];
        for text in hostile {
            let lock = keys(text).all()[0].to_owned();
            assert_eq!(lock.matches(['{', '}']).count(), 2, "{lock}");
            assert_eq!(name_of(Format::Cerrojo, "cerrojo", &lock), Some(name(text)));
            let same = hostile.iter().filter(|other| keys(other) == keys(text));
            assert_eq!(same.count(), 1, "{text}");
        }
    }

    #[test]
    fn foreign_locks_have_foreign_keys_and_our_queue_in_the_same_slot() {
        let keys = Keys::of(Format::RedLockNet, "cerrojo", &name("a"));
        assert_eq!(keys.all()[0], "redlock:a");
        assert_eq!(keys.all()[1], "cerrojo:{redlock:a}:line");
        assert_eq!(Keys::of(Format::RedisPy, "cerrojo", &name("a")).all()[0], "a");
        assert_eq!(name_of(Format::RedLockNet, "cerrojo", "redlock:a"), Some(name("a")));
    }

    #[test]
    fn the_pattern_finds_locks_and_not_their_queues() {
        assert_eq!(pattern(Format::Cerrojo, "a*b").glob, "a\\*b:*}");
        assert_eq!(pattern(Format::RedLockNet, "x").glob, "redlock:*");
        assert_eq!(name_of(Format::Cerrojo, "cerrojo", "cerrojo:{a}:line"), None);
    }

    #[test]
    fn a_holder_is_read_back() {
        let identity = Identity {
            host: Some("h \"1\"".to_owned()),
            pid: Some(7),
            label: Some("a b".to_owned()),
        };
        let mut value = Format::Cerrojo.owner(owner());
        value.extend(b" 1000 ");
        value.extend(Format::Cerrojo.details(&identity));
        let seen = LockState { pttl: 500, value, at: 3_000 };
        let info = holder(Format::Cerrojo, &name("x"), &seen).unwrap();
        assert_eq!((info.owner.as_str(), info.broken), ("00112233", false));
        assert_eq!(info.identity, identity);
        assert_eq!(info.held_for, Some(Duration::from_secs(2)));
        assert_eq!(info.ends_in, Some(Duration::from_millis(500)));
    }

    #[test]
    fn a_grant_is_the_same_once_it_is_broken_and_another_is_not() {
        let seen = |value: &str| LockState { pttl: 1, value: value.into(), at: 0 };
        let same = |now: &str, before: &str| seen(now).is_grant_of(&seen(before), 4);
        assert!(same("ours!170 x", "ours 170 x"));
        assert!(same("ours!", "ours"), "a foreign one");
        assert!(same("odd", "odd"));
        for other in ["them 170 x", "ours 171 x", "ours", "odd", ""] {
            assert!(!same(other, "ours 170 x"), "{other}");
        }
    }

    #[test]
    fn a_grant_is_the_same_once_it_is_downgraded() {
        let seen = |value: &str| LockState { pttl: 1, value: value.into(), at: 0 };
        let same = |now: &str, before: &str| seen(now).is_grant_of(&seen(before), 4);
        assert!(same("ours 170 shared x", "ours 170 x"));
        assert!(same("ours 0 shared ", "ours"), "a foreign one");
        assert!(!same("ours 171 shared x", "ours 170 x"));
        assert!(!same("them 170 shared x", "ours 170 x"));
    }

    #[test]
    fn a_share_is_read_back_in_every_format() {
        let identity = Identity { label: Some("1/4 shared ".to_owned()), ..Identity::default() };
        for (_, format) in Format::ALL {
            for share in [Share::Shared, Share::permits(2, 4).unwrap()] {
                let details = format.details_with(share, &identity);
                let value = [format.owner(owner()), b" 1000 ".to_vec(), details].concat();
                let seen = LockState { pttl: 500, value, at: 3_000 };
                let info = holder(format, &name("x"), &seen).unwrap();
                assert_eq!((info.share, info.held_for), (share, Some(Duration::from_secs(2))));
                assert_eq!(info.identity == identity, !format.is_foreign(), "{format:?}");
            }
        }
    }

    #[test]
    fn a_foreign_value_is_shown_as_far_as_it_can_be_read() {
        for value in ["", "!", "short", "00112233445566778899aabbccddeeff!", "x y z"] {
            let seen = LockState { pttl: -1, value: value.into(), at: 0 };
            let info = holder(Format::Cerrojo, &name("x"), &seen).unwrap();
            assert_eq!(info.ends_in, None);
            assert_eq!(info.broken, value.len() == 33);
        }
        let seen = LockState { pttl: 1, value: b"an ordinary value".to_vec(), at: 0 };
        assert!(holder(Format::RedisPy, &name("x"), &seen).is_none());
    }
}
