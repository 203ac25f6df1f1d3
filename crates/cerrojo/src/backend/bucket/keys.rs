//! The keys of a store's objects.

use data_encoding::BASE32_DNSSEC as BASE32HEX;

use crate::{LockName, net::url::Parsed};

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

    pub(super) fn locks(&self) -> String {
        format!("{}locks", self.prefix)
    }

    pub(super) fn lock(&self, name: &LockName) -> String {
        let mut key = self.locks();
        for (index, digit) in BASE32HEX.encode(name.as_str().as_bytes()).chars().enumerate() {
            key.extend((index % PART_BYTES_MAX == 0).then_some('/'));
            key.push(digit);
        }
        key + SUFFIX
    }

    /// `None` for an object that is no lock.
    pub(super) fn name_of(&self, key: &str) -> Option<LockName> {
        let digits = key.strip_prefix(&self.locks())?.strip_suffix(SUFFIX)?.replace('/', "");
        let name =
            String::from_utf8(BASE32HEX.decode(digits.as_bytes()).ok()?).ok()?.parse().ok()?;
        (self.lock(&name) == key).then_some(name)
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
        let all: Vec<_> = names.iter().map(|name| keys.lock(name)).collect();
        assert!(keys.check_length().is_ok() && all.is_sorted());
        assert!(
            all.iter().all(|key| key.len() <= 1_024 && key.split('/').all(|part| part.len() < 256))
        );
        assert_eq!(all.iter().filter_map(|key| keys.name_of(key)).collect::<Vec<_>>(), names);
    }

    #[test]
    fn the_keys_of_format_1_stay() {
        let keys = Keys::below("app");
        assert_eq!(
            (keys.store(), keys.lock(&"job".parse().unwrap())),
            ("app/store".into(), "app/locks/d9nm4.json".into())
        );
        for foreign in ["app/locks/D9NM4.json", "app/locks/d9/nm4.json", "app/locks/x", "app/store"]
        {
            assert_eq!(keys.name_of(foreign), None);
        }
    }
}
