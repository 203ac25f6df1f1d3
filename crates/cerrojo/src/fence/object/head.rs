//! The first line of a fenced object.
//!
//! The token stands in the bytes. In metadata it would not fence on S3, where the same bytes have the same ETag.
//!
//! The line ends with a checksum of all before it and of the data. Release 0.1.0 (ddb1128) writes none, and skips what it does not know.

use hyper::body::Bytes;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::error::ObjectError;
use crate::{
    LockName, StoreId,
    fence::{Fence, PresentedGrant, check::bound_after, format::OBJECT_MAGIC},
    net::write_id::{WriteId, as_text},
};

const FORMAT: u32 = 1;
/// How many changes back a writer can find its own.
const RECENT_MAX: usize = 64;
const CHECKSUM: &str = "crc32";

const NOT_FENCED: &str = "does not begin with a fence: write its data to a new fenced object";
const DAMAGED: &str = "has a damaged fence in its first line, or one of a newer version: restore \
     the object, or delete it once no holder of an older token is still working";
const CHANGED: &str = "was changed by another program, and does not fit its checksum: restore the \
     object. Or save its data, and delete it once no holder of an older token is still working";

#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct Head {
    cerrojo_fence: u32,
    /// `None` until a token is admitted.
    #[serde(default)]
    store: Option<Store>,
    #[serde(with = "as_text")]
    token: u64,
    #[serde(with = "as_text")]
    written: u64,
    write: WriteId,
    /// How often the data has changed. `recent` has the ids of the last changes, so that a writer without an answer can find out
    /// whether its change was made, even after a newer holder's. A change keeps its id through all retries.
    #[serde(default)]
    pub(super) changes: u64,
    #[serde(default)]
    recent: Vec<WriteId>,
    /// There is no data: it was deleted, or not written yet.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) gone: bool,
    /// The data is the object `KEY.data/ID`, and does not follow this line.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) data: Option<WriteId>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    lock: Option<Lock>,
    /// What a later release has added is written back.
    #[serde(flatten)]
    unknown: Map<String, Value>,
}

#[derive(Clone, PartialEq, Serialize, Deserialize)]
struct Lock(#[serde(with = "as_text")] LockName);

#[derive(Clone, Copy, PartialEq, Serialize, Deserialize)]
struct Store(#[serde(with = "as_text")] StoreId);

/// What became of a change whose write had no plain success.
#[derive(Debug, PartialEq)]
pub(super) enum Fate {
    Made,
    NotMade,
    Unknown,
}

impl Head {
    /// The head of an object that does not exist.
    pub(super) fn missing() -> Self {
        Self {
            cerrojo_fence: FORMAT,
            store: None,
            token: 0,
            written: 0,
            write: WriteId::random(),
            changes: 0,
            recent: Vec::new(),
            gone: true,
            data: None,
            lock: None,
            unknown: Map::new(),
        }
    }

    /// Splits an object into its head and the bytes after it. The error's text is meant to follow the object's name.
    pub(super) fn split(mut bytes: Bytes) -> Result<(Self, Bytes), &'static str> {
        if !bytes.starts_with(OBJECT_MAGIC) {
            return Err(NOT_FENCED);
        }
        let end = bytes.iter().position(|byte| *byte == b'\n').ok_or(DAMAGED)?;
        let line = bytes.split_to(end + 1);
        let head = serde_json::from_slice::<Self>(&line).ok();
        let is_sound = |head: &Self| {
            head.cerrojo_fence == FORMAT && head.data.iter().all(WriteId::is_well_formed)
        };
        let mut head = head.filter(is_sound).ok_or(DAMAGED)?;
        let is_as_written = head.unknown.remove(CHECKSUM).is_none_or(|_| is_sealed(&line, &bytes));
        let has_no_room = head.gone || head.data.is_some();
        if !is_as_written || has_no_room && !bytes.is_empty() {
            return Err(CHANGED);
        }
        Ok((head, bytes))
    }

    /// The bytes of a new version.
    pub(super) fn join(&self, data: &[u8]) -> Bytes {
        let head = Self { write: WriteId::random(), ..self.clone() };
        // Texts and numbers always have a JSON form.
        let mut fields = serde_json::to_vec(&head).unwrap_or_default();
        fields.pop();
        [&fields, seal(&fields, data).as_bytes(), b"\n", data].concat().into()
    }

    /// The head once the grant is admitted.
    pub(super) fn admitting(
        &self,
        grant: PresentedGrant,
        lock: Option<&LockName>,
        object: &str,
    ) -> Result<Self, ObjectError> {
        let bound = self.lock.as_ref().map(|lock| &lock.0);
        let lock = bound_after(bound, lock, grant.token)?.map(Lock);
        if let Some(Store(expected)) = self.store.filter(|known| known.0 != grant.store) {
            return Err(ObjectError::OtherStore {
                object: object.to_owned(),
                expected,
                presented: grant.store,
            });
        }
        let mut fence = Fence::resume(self.token).with_written(self.written);
        match grant.token.is_reader() {
            true => fence.admit_read(grant.token)?,
            false => fence.admit(grant.token)?,
        }
        let (store, token, written) = (Some(Store(grant.store)), fence.highest(), fence.written());
        Ok(Self { store, token, written, lock, ..self.clone() })
    }

    /// A fence that knows this store already stays where it is.
    pub(super) fn adopting(&self, store: StoreId) -> Self {
        match self.store == Some(Store(store)) {
            true => self.clone(),
            false => Self { store: Some(Store(store)), token: 0, written: 0, ..self.clone() },
        }
    }

    pub(super) fn lowered(&self) -> Self {
        Self { token: 0, written: 0, lock: None, ..self.clone() }
    }

    /// Only a missing object has no store and no data.
    pub(super) fn is_same_version(&self, other: &Self) -> bool {
        self.write == other.write
            || [self, other].iter().all(|head| head.store.is_none() && head.gone)
    }

    pub(super) fn count_change(&mut self, id: &WriteId) {
        self.changes = self.changes.saturating_add(1);
        self.recent.insert(0, id.clone());
        self.recent.truncate(RECENT_MAX);
    }

    /// `changes` is the count of the version on which the change was written.
    pub(super) fn fate_of(&self, id: &WriteId, changes: u64) -> Fate {
        let since = self.changes.checked_sub(changes).and_then(|since| usize::try_from(since).ok());
        match since {
            _ if self.recent.contains(id) => Fate::Made,
            Some(since) if since <= self.recent.len() => Fate::NotMade,
            _ => Fate::Unknown,
        }
    }

    pub(super) fn state(&self, key: &str) -> ObjectState {
        ObjectState {
            store: self.store.map(|store| store.0),
            highest: self.token,
            written: self.written,
            has_data: !self.gone,
            data_key: self.data.as_ref().map(|id| data_key(key, id)),
            lock: self.lock.clone().map(|lock| lock.0),
        }
    }
}

/// The end of the line that begins with `fields`.
fn seal(fields: &[u8], data: &[u8]) -> String {
    let mut sum = crc32fast::Hasher::new();
    sum.update(fields);
    sum.update(data);
    format!(",\"{CHECKSUM}\":\"{:08x}\"}}", sum.finalize())
}

fn is_sealed(line: &[u8], data: &[u8]) -> bool {
    let line = line.trim_ascii_end();
    let (fields, end) = line.split_at(line.len().saturating_sub(seal(b"", b"").len()));
    seal(fields, data).as_bytes() == end
}

pub(super) fn data_key(key: &str, id: &WriteId) -> String {
    format!("{key}.data/{id}")
}

/// What the fence of an object has admitted.
#[non_exhaustive]
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ObjectState {
    /// The store whose tokens it accepts; `None` before the first token.
    pub store: Option<StoreId>,
    /// The greatest token admitted, 0 for none.
    pub highest: u64,
    /// The greatest token that may have written, 0 for none.
    pub written: u64,
    /// False before the first write, and after a deletion.
    pub has_data: bool,
    /// The key of the object with the data, if that is [behind a head](super::FencedObject::behind_head).
    pub data_key: Option<String>,
    /// The lock name that the fence is [bound](crate::fence::Under::of_lock) to.
    pub lock: Option<LockName>,
}

#[cfg(test)]
mod tests {
    use super::*;

    const LINE: &str = "{\"cerrojo_fence\":1,\"store\":\"0a1b2c3d4e5f60718293a4b5c6d7e8f9\",\
                        \"token\":\"34\",\"written\":\"33\",\"write\":\"w\"}\n";

    #[test]
    fn format_1_is_read_and_the_data_stays_whole() {
        let (head, data) = Head::split(format!("{LINE}{LINE}\r\n").into()).unwrap();
        assert_eq!((head.token, head.written, head.gone), (34, 33, false));
        assert_eq!(Head::split(head.join(&data)).unwrap().1, format!("{LINE}\r\n"));
        assert_ne!(head.join(&data), head.join(&data), "two versions would have one ETag");
    }

    #[test]
    fn a_field_of_a_later_release_is_written_back() {
        let later = LINE.replace("\"write\"", "\"later\":[1],\"write\"");
        let again = Head::split(Head::split(later.into()).unwrap().0.join(b"")).unwrap().0;
        assert_eq!(Value::from(again.unknown).to_string(), "{\"later\":[1]}");
    }

    #[test]
    fn no_part_of_a_line_is_a_fence() {
        assert!((0..LINE.len()).all(|length| Head::split(LINE[..length].into()).is_err()));
        for (good, bad) in [(":1,", ":2,"), ("\"write\"", "\"data\":\"../x\",\"write\"")] {
            assert_eq!(Head::split(LINE.replace(good, bad).into()).err(), Some(DAMAGED));
        }
    }

    #[test]
    fn a_change_is_found_or_ruled_out_among_the_recent_ones() {
        let (mut head, own, other) = (Head::missing(), WriteId::random(), WriteId::random());
        assert_eq!(head.fate_of(&own, 0), Fate::NotMade);
        head.count_change(&own);
        (1..RECENT_MAX).for_each(|_| head.count_change(&WriteId::random()));
        assert_eq!([&own, &other].map(|id| head.fate_of(id, 0)), [Fate::Made, Fate::NotMade]);
        head.count_change(&WriteId::random());
        assert_eq!(
            [0, 99].map(|changes| head.fate_of(&own, changes)),
            [Fate::Unknown, Fate::Unknown]
        );
    }
}
