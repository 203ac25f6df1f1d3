//! The objects of a store: their keys, and the JSON of a lock.
//!
//! | Key | Holds |
//! |---|---|
//! | `PREFIX/store` | `{"v":1,"id":"…"}`. In a cloud only `init` makes it, so a mistyped prefix is not a second store. |
//! | `PREFIX/locks/NAME.json` | The [`Record`] of one lock. |
//! | `PREFIX/jobs/NAME.json` | The record of a job's runs. |
//! | `PREFIX/clock` | Random bytes, written to read the store's clock from their `Last-Modified`. |
//!
//! `NAME` is the lock name in lower-case base32hex, with a slash after each 200 digits. This keeps the order of names, and needs no
//! escapes.

use std::{num::NonZeroU64, ops::RangeInclusive, time::Duration};

use data_encoding::BASE32_DNSSEC as BASE32HEX;
use serde::{Deserialize, Serialize, Serializer};

use crate::{
    FencingToken, Identity, LockName, OwnerId, Share, StoreId,
    net::{
        request::{Answer, Cause, RequestError},
        url::Parsed,
        write_id::{WriteId, as_text},
    },
    objects::values::Object,
};

pub(super) const FORMAT: u32 = 1;
/// The size of a record without holders. One with a holder is longer, so a list shows which names may be held.
pub(super) const FREE_BYTES: RangeInclusive<u64> = 100..=200;
/// A name's first token is its object's `Last-Modified` in seconds, shifted by this many bits. Each grant adds 1. So a name that
/// was deleted begins higher than it ended. Tokens stay below 2^53 until the year 2242.
const TOKEN_SHIFT: u32 = 20;

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Record {
    pub(super) v: u32,
    #[serde(with = "as_text")]
    pub(super) store: StoreId,
    pub(super) write: WriteId,
    /// The last token. The first version has none, and neither has its holder.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) token: Option<NonZeroU64>,
    /// The last write that has removed a holder. Its client finds it also after the next holder has entered.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) released: Option<WriteId>,
    /// For people who read the object.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) name: Option<String>,
    /// The earliest first.
    pub(super) holders: Vec<Holder>,
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Holder {
    #[serde(serialize_with = "whole", deserialize_with = "as_text::deserialize")]
    pub(super) owner: OwnerId,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) token: Option<NonZeroU64>,
    #[serde(with = "as_text")]
    pub(super) share: Share,
    /// The lock was broken: no more renewals.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) closing: bool,
    /// The term of the grant, or of the last renewal.
    pub(super) term: Term,
    /// Earlier terms with longer TTLs, the latest first. The lease lasts until all have ended.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) longer: Vec<Term>,
    /// The store's time at the grant, for people.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) since: Option<u64>,
    pub(super) who: Who,
}

/// The TTL that one write has started.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Term {
    pub(super) write: WriteId,
    pub(super) ttl_ms: u32,
    /// The `Last-Modified` of that write or of a later one, in seconds. The next client that reads the object fills it in.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) at: Option<u64>,
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Who {
    host: Option<String>,
    pid: Option<u32>,
    label: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) activity: Option<String>,
}

impl Record {
    pub(super) fn new(store: StoreId) -> Self {
        Self {
            v: FORMAT,
            store,
            write: WriteId::random(),
            token: None,
            released: None,
            name: None,
            holders: Vec::new(),
        }
    }

    /// Parses the object, and fills in the values that come from its `Last-Modified`. The next write stores them.
    pub(super) fn read(object: &Object) -> Answer<Self> {
        let mut record: Self = parse(&object.bytes)?;
        let first = object.modified_secs.checked_mul(1 << TOKEN_SHIFT).and_then(NonZeroU64::new);
        let token = record.token.or(first).filter(|token| token.get() < FencingToken::MAX);
        record.token = Some(token.ok_or_else(|| damaged("has no valid token"))?);
        for holder in &mut record.holders {
            holder.token = holder.token.or(record.token);
            for term in std::iter::once(&mut holder.term).chain(&mut holder.longer) {
                term.at = term.at.or(Some(object.modified_secs));
            }
        }
        Ok(record)
    }

    pub(super) fn to_bytes(&self) -> Vec<u8> {
        // Texts and numbers always have a JSON form.
        serde_json::to_vec(self).unwrap_or_default()
    }

    /// Whether this version was made by that write, or has a trace of it.
    pub(super) fn shows(&self, write: &WriteId) -> bool {
        self.write == *write
            || self.released.as_ref() == Some(write)
            || self.terms().any(|term| term.write == *write)
    }

    pub(super) fn terms(&self) -> impl Iterator<Item = &Term> {
        self.holders.iter().flat_map(Holder::terms)
    }

    /// From this second of the store's clock on, a new object begins above all tokens of this one.
    pub(super) fn outgrown_at_secs(&self) -> u64 {
        self.token.map_or(u64::MAX, |token| (token.get() >> TOKEN_SHIFT) + 1)
    }
}

impl Holder {
    pub(super) fn terms(&self) -> impl Iterator<Item = &Term> {
        std::iter::once(&self.term).chain(&self.longer)
    }
}

impl Term {
    pub(super) fn ttl(&self) -> Duration {
        Duration::from_millis(self.ttl_ms.into())
    }
}

impl From<&Identity> for Who {
    fn from(identity: &Identity) -> Self {
        let Identity { host, pid, label } = identity.clone();
        Self { host, pid, label, activity: None }
    }
}

impl From<Who> for Identity {
    fn from(Who { host, pid, label, .. }: Who) -> Self {
        Self { host, pid, label }
    }
}

/// Reads an object of this format. The parser's own message is not shown: it may repeat an owner id.
pub(super) fn parse<T: for<'de> Deserialize<'de>>(bytes: &[u8]) -> Answer<T> {
    #[derive(Deserialize)]
    struct Format {
        v: u32,
    }
    let foreign = |_| damaged("was not written by Cerrojo, or is damaged");
    match serde_json::from_slice::<Format>(bytes).map_err(foreign)?.v {
        FORMAT => serde_json::from_slice(bytes).map_err(foreign),
        other => {
            Err(RequestError::invalid(format!("the object has format {other}: upgrade Cerrojo")))
        }
    }
}

fn damaged(what: &str) -> RequestError {
    let text = format!("the object {what}: use another prefix, or delete it once nobody uses it");
    RequestError::new(Cause::Corrupt, text)
}

fn whole<S: Serializer>(owner: &OwnerId, to: S) -> Result<S::Ok, S::Error> {
    to.serialize_str(&owner.to_hex())
}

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

    pub(super) fn locks(&self) -> Folder {
        Folder(format!("{}locks", self.prefix))
    }

    pub(super) fn jobs(&self) -> Folder {
        Folder(format!("{}jobs", self.prefix))
    }

    pub(super) fn lock(&self, name: &LockName) -> String {
        self.locks().key(name)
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
    use crate::objects::values::Version;

    const FIRST: &str = r#"{"v":1,"store":"0a1b2c3d4e5f60718293a4b5c6d7e8f9","write":"","holders":[{"owner":"ffffffffffffffffffffffffffffffff","share":"1/4","term":{"write":"","ttl_ms":10},"who":{}}]}"#;

    fn read(text: &str) -> Answer<Record> {
        let version = Version { e_tag: None, version: None };
        Record::read(&Object {
            bytes: text.to_owned().into(),
            version,
            modified_secs: 7,
            now_secs: None,
        })
    }

    #[test]
    fn the_first_version_has_its_token_and_time_from_the_store() {
        let record = read(FIRST).unwrap();
        let holder = &record.holders[0];
        assert_eq!((record.token, holder.token), (NonZeroU64::new(7 << 20), record.token));
        assert_eq!((holder.term.at, record.outgrown_at_secs()), (Some(7), 8));
    }

    #[test]
    fn the_size_tells_a_free_record_from_a_held_one() {
        let least = Record::new(StoreId::random());
        let (token, released) = (NonZeroU64::new(u64::MAX), Some(WriteId::random()));
        let most = Record { token, released, ..least.clone() };
        let held = Record { holders: read(FIRST).unwrap().holders, ..least.clone() };
        let is_free =
            |record: Record| FREE_BYTES.contains(&record.to_bytes().len().try_into().unwrap());
        assert_eq!([least, most, held].map(is_free), [true, true, false]);
    }

    #[test]
    fn what_cannot_be_read_is_never_taken_for_free() {
        for text in ["", "{}", r#"{"v":1}"#, &FIRST[..100], &FIRST.replace("1/4", "all")] {
            let error = read(text).err().unwrap();
            assert!(error.cause == Cause::Corrupt && !error.to_string().contains("fff"), "{error}");
        }
        assert!(read(r#"{"v":2}"#).err().unwrap().to_string().contains("upgrade"));
    }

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
        assert_eq!(
            all.iter().filter_map(|key| keys.locks().name_of(key)).collect::<Vec<_>>(),
            names
        );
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
            assert_eq!(keys.locks().name_of(foreign), None);
        }
    }
}
