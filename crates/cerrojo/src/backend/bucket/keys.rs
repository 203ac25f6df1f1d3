//! The keys of a store's objects.
//!
//! | Key | Holds |
//! |---|---|
//! | `PREFIX/store` | `{"v":1,"id":"…"}`. In a cloud only `init` makes it, so a mistyped prefix is not a second store. |
//! | `PREFIX/locks/NAME.json` | The record of one lock. |
//! | `PREFIX/jobs/NAME.json` | The record of a job's runs. |
//! | `PREFIX/clock` | Random bytes, written to read the store's clock from their `Last-Modified`. |
//!
//! `NAME` is the lock name in lower-case base32hex, with a slash after each 200 digits. This keeps the order of names, and needs no
//! escapes.

use data_encoding::BASE32_DNSSEC as BASE32HEX;

use crate::{
    LockName,
    cas::{Key, Kind},
    net::url::Parsed,
};

/// With the longest name, a key then has less than the 1,024 bytes that the clouds allow.
const PREFIX_BYTES_MAX: usize = 180;
/// Folders, and servers that keep objects in folders, allow 255 bytes between two slashes.
const PART_BYTES_MAX: usize = 200;
/// The dot sorts before the slash and before all digits, so keys are in the order of their names.
const SUFFIX: &str = ".json";

#[derive(Debug)]
pub(super) struct Keys {
    /// Empty, or with a slash at its end.
    prefix: String,
}

impl Keys {
    pub(super) fn below(prefix: &str) -> Self {
        Self { prefix: if prefix.is_empty() { String::new() } else { format!("{prefix}/") } }
    }

    pub(super) fn check_length(&self) -> Parsed<()> {
        match self.prefix.len() > PREFIX_BYTES_MAX + 1 {
            true => Err(format!("the prefix is longer than {PREFIX_BYTES_MAX} bytes")),
            false => Ok(()),
        }
    }

    pub(super) fn prefix(&self) -> &str {
        self.prefix.trim_end_matches('/')
    }

    pub(super) fn store(&self) -> String {
        format!("{}store", self.prefix)
    }

    pub(super) fn clock(&self) -> String {
        format!("{}clock", self.prefix)
    }

    pub(super) fn probes(&self) -> String {
        format!("{}probe-", self.prefix)
    }

    pub(super) fn folder(&self, kind: Kind) -> Folder {
        let name = if kind == Kind::Lock { "locks" } else { "jobs" };
        Folder(format!("{}{name}", self.prefix))
    }

    pub(super) fn of(&self, key: Key<'_>) -> String {
        match key {
            Key::Store => self.store(),
            Key::Of(kind, name) => self.folder(kind).key(name),
        }
    }
}

/// The objects of one kind: one for each name.
pub(super) struct Folder(pub(super) String);

impl Folder {
    pub(super) fn key(&self, name: &LockName) -> String {
        let mut key = self.0.clone();
        for (index, digit) in BASE32HEX.encode(name.as_str().as_bytes()).chars().enumerate() {
            key.extend((index % PART_BYTES_MAX == 0).then_some('/'));
            key.push(digit);
        }
        key + SUFFIX
    }

    /// `None` for an object of another kind.
    pub(super) fn name_of(&self, key: &str) -> Option<LockName> {
        let digits = key.strip_prefix(&self.0)?.strip_suffix(SUFFIX)?.replace('/', "");
        let name =
            String::from_utf8(BASE32HEX.decode(digits.as_bytes()).ok()?).ok()?.parse().ok()?;
        (self.key(&name) == key).then_some(name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_keep_the_order_of_names_and_fit_every_store() {
        let keys = Keys::below(&"p".repeat(PREFIX_BYTES_MAX));
        let long = [124, 125, 126, 511, 512].map(|length| "x".repeat(length));
        let mut names: Vec<LockName> = [" ", "a", "a ", "a/", "b", "é", "🔒"]
            .into_iter()
            .chain(long.iter().map(String::as_str))
            .map(|name| name.parse().unwrap())
            .collect();
        names.sort();
        let all: Vec<_> = names.iter().map(|name| keys.of(Key::Of(Kind::Lock, name))).collect();
        assert!(keys.check_length().is_ok() && all.is_sorted());
        assert!(
            all.iter().all(|key| key.len() <= 1_024 && key.split('/').all(|part| part.len() < 256))
        );
        assert_eq!(
            all.iter().filter_map(|key| keys.folder(Kind::Lock).name_of(key)).collect::<Vec<_>>(),
            names
        );
    }

    #[test]
    fn the_keys_of_format_1_stay() {
        let keys = Keys::below("app");
        assert_eq!(
            (keys.store(), keys.of(Key::Of(Kind::Lock, &"job".parse().unwrap()))),
            ("app/store".into(), "app/locks/d9nm4.json".into())
        );
        for foreign in ["app/locks/D9NM4.json", "app/locks/d9/nm4.json", "app/locks/x", "app/store"]
        {
            assert_eq!(keys.folder(Kind::Lock).name_of(foreign), None);
        }
    }
}
