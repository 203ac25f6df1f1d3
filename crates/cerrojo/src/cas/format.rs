//! The stored texts: the JSON of a lock, and that of the store's id.

use std::{num::NonZeroU64, ops::RangeInclusive, time::Duration};

use serde::{Deserialize, Serialize, Serializer};

use crate::{
    Activity, FencingToken, HolderInfo, Identity, LockName, OwnerId, Share, StoreId,
    net::{
        request::{Answer, Cause, RequestError},
        write_id::{WriteId, as_text},
    },
};

const FORMAT: u32 = 1;
/// The size of a record without holders and waiters. Any other is longer, so a list shows which names may be held.
pub(super) const FREE_BYTES: RangeInclusive<u64> = 100..=200;
/// In a store without floors, a name's first token is the second of its first write, shifted by this many bits. Each grant adds 1.
/// So a name that was deleted begins higher than it ended. Tokens stay below 2^53 until the year 2242.
const TOKEN_SHIFT: u32 = 20;

/// The record that says that a store is there.
#[derive(Serialize, Deserialize)]
pub(crate) struct Marker {
    v: u32,
    #[serde(with = "as_text")]
    id: StoreId,
}

impl Marker {
    pub(crate) fn text(id: StoreId) -> String {
        to_text(&Self { v: FORMAT, id })
    }

    pub(crate) fn read(text: &str) -> Answer<StoreId> {
        Ok(parse::<Self>(text)?.id)
    }
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Record {
    pub(super) v: u32,
    #[serde(with = "as_text")]
    pub(super) store: StoreId,
    pub(super) write: WriteId,
    /// The last token. In a store without floors, the first version has none, and neither has its holder.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) token: Option<NonZeroU64>,
    /// The last write that has removed a holder. Its client finds it also after the next holder has entered.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) released: Option<WriteId>,
    /// For people who read the record.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) name: Option<String>,
    /// The earliest first.
    pub(super) holders: Vec<Holder>,
    /// The next one first. A client from before the queue ignores them, and its write drops them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) waiters: Vec<Waiter>,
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

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Waiter {
    #[serde(serialize_with = "whole", deserialize_with = "as_text::deserialize")]
    pub(super) owner: OwnerId,
    #[serde(with = "as_text")]
    pub(super) share: Share,
    pub(super) standing: Standing,
    /// How long this standing lasts.
    pub(super) term: Term,
    /// Its answer limit: the time that it needs to see a call and to write.
    pub(super) answer_ms: u32,
    /// The store's time when it joined, for people.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) since: Option<u64>,
    pub(super) who: Who,
}

#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Standing {
    /// It has joined or answered. After its term it may be called again.
    Resting,
    /// It has to enter or answer. After its term it is evicted.
    Called,
    /// An operator has removed it. The entry stays for its term, so that the waiter learns of that.
    Removed,
}

/// The TTL that one write has started.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Term {
    pub(super) write: WriteId,
    pub(super) ttl_ms: u32,
    /// The store's time of that write or of a later one, in seconds. The next client that reads the record fills it in.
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

/// What another library has made of a lock since Cerrojo's last write.
pub(crate) enum Foreign {
    Free,
    Held {
        owner: OwnerId,
        host: String,
        /// Changes with each renewal.
        renewal: [u8; 16],
        ttl: Duration,
    },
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
            waiters: Vec::new(),
        }
    }

    /// Parses a version that was written in this second.
    pub(super) fn read(text: &str, written_secs: Option<u64>) -> Answer<Self> {
        let mut record: Self = parse(text)?;
        if record.token.is_some_and(|token| token.get() >= FencingToken::MAX) {
            return Err(damaged("has no valid token"));
        }
        for holder in &mut record.holders {
            for term in std::iter::once(&mut holder.term).chain(&mut holder.longer) {
                term.at = term.at.or(written_secs);
            }
        }
        for waiter in &mut record.waiters {
            waiter.term.at = waiter.term.at.or(written_secs);
            waiter.since = waiter.since.or(written_secs);
        }
        Ok(record)
    }

    /// Replaces the holders, as another library's write of this second has. Its holder has no token.
    pub(super) fn overrule(&mut self, foreign: &Foreign, written_secs: Option<u64>) {
        // An earlier write of ours that has started a term must not be found any more.
        if !std::mem::take(&mut self.holders).is_empty() {
            self.write = WriteId::random();
        }
        let Foreign::Held { owner, host, renewal, ttl } = foreign else { return };
        let ttl_ms = ttl.as_millis().try_into().unwrap_or(u32::MAX);
        self.holders.push(Holder {
            owner: *owner,
            token: None,
            share: Share::Exclusive,
            closing: false,
            term: Term { write: WriteId::of(*renewal), ttl_ms, at: written_secs },
            longer: Vec::new(),
            since: None,
            who: (&Identity { host: Some(host.clone()), ..Identity::default() }).into(),
        });
    }

    /// Gives a first version, and its holder, the token of this second.
    pub(super) fn take_token_from(&mut self, written_secs: u64) -> Answer<()> {
        let first = written_secs.checked_mul(1 << TOKEN_SHIFT).and_then(NonZeroU64::new);
        let token = self.token.or(first.filter(|token| token.get() < FencingToken::MAX));
        self.token = Some(token.ok_or_else(|| damaged("has no valid token"))?);
        self.holders.iter_mut().for_each(|holder| holder.token = holder.token.or(token));
        Ok(())
    }

    pub(super) fn to_text(&self) -> String {
        to_text(self)
    }

    /// Whether this version was made by that write, or has a trace of it.
    pub(super) fn shows(&self, write: &WriteId) -> bool {
        self.write == *write
            || self.released.as_ref() == Some(write)
            || self.terms().any(|term| term.write == *write)
            || self
                .waiters
                .iter()
                .any(|it| it.standing == Standing::Resting && it.term.write == *write)
    }

    pub(super) fn is_free(&self) -> bool {
        self.holders.is_empty() && self.waiters.is_empty()
    }

    /// The terms of the holders.
    pub(super) fn terms(&self) -> impl Iterator<Item = &Term> {
        self.holders.iter().flat_map(Holder::terms)
    }

    /// In a store without floors: from this second of its clock on, a new record begins above all tokens of this one.
    pub(super) fn outgrown_at_secs(&self) -> u64 {
        self.token.map_or(u64::MAX, |token| (token.get() >> TOKEN_SHIFT) + 1)
    }
}

impl Holder {
    /// All but its times.
    pub(super) fn info(&self, name: &LockName) -> HolderInfo {
        HolderInfo {
            token: self.token.map(NonZeroU64::get),
            identity: self.who.clone().into(),
            broken: self.closing,
            activity: self.who.activity.as_deref().and_then(Activity::from_stored),
            share: self.share,
            ..HolderInfo::new(name.clone(), &self.owner)
        }
    }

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

/// Reads a record of this format. The parser's own message is not shown: it may repeat an owner id.
fn parse<T: for<'de> Deserialize<'de>>(text: &str) -> Answer<T> {
    #[derive(Deserialize)]
    struct Format {
        v: u32,
    }
    let foreign = |_| damaged("was not written by Cerrojo, or is damaged");
    match serde_json::from_str::<Format>(text).map_err(foreign)?.v {
        FORMAT => serde_json::from_str(text).map_err(foreign),
        other => {
            Err(RequestError::invalid(format!("the record has format {other}: upgrade Cerrojo")))
        }
    }
}

fn to_text(value: &impl Serialize) -> String {
    // Texts and numbers always have a JSON form.
    serde_json::to_string(value).unwrap_or_default()
}

fn damaged(what: &str) -> RequestError {
    let text =
        format!("the record {what}: delete it once nobody uses it, or keep the locks elsewhere");
    RequestError::new(Cause::Corrupt, text)
}

fn whole<S: Serializer>(owner: &OwnerId, to: S) -> Result<S::Ok, S::Error> {
    to.serialize_str(&owner.to_hex())
}

#[cfg(test)]
mod tests {
    use super::*;

    const FIRST: &str = r#"{"v":1,"store":"0a1b2c3d4e5f60718293a4b5c6d7e8f9","write":"","holders":[{"owner":"ffffffffffffffffffffffffffffffff","share":"1/4","term":{"write":"","ttl_ms":10},"who":{}}]}"#;

    fn read(text: &str) -> Answer<Record> {
        let mut record = Record::read(text, Some(7))?;
        record.take_token_from(7).map(|()| record)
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
            |record: Record| FREE_BYTES.contains(&record.to_text().len().try_into().unwrap());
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
}
