//! The Leases of a store: their names, and what stands in them. No I/O.
//!
//! | Lease | Label `cerrojo/kind` | Holds |
//! |---|---|---|
//! | `cerrojo-store` | `store` | Nothing. Its `uid` is the store's id, so a copy is another store. |
//! | `cerrojo-SLUG-HASH` | `lock` | One lock. It has the label `cerrojo/waiting` while it has waiters. |
//! | `cerrojo-job-SLUG-HASH` | `job` | The runs of one job. |
//! | the lock's name | | One lock with `format=client-go`. |
//!
//! The annotation `cerrojo/record` has the engine's text, and `cerrojo/name` the true name. `spec` shows the holder to kubectl and
//! to client-go. `SLUG` is for people. `HASH` is the first half of the SHA-256 of the name, for a job after `job` and a zero byte.

use std::{
    collections::BTreeMap,
    num::NonZeroU64,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use ring::digest::{SHA256, digest};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::{
    FencingToken, LockName, OwnerId, StoreId, UtcTime,
    cas::{
        Content, Key, Kind, Listed, Look,
        format::{Foreign, Marker},
    },
    net::request::{Answer, Cause, RequestError},
};

pub(super) const STORE: &str = "cerrojo-store";
pub(super) const MANAGER: &str = "cerrojo";
const KIND: &str = "cerrojo/kind";
const WAITING: &str = "cerrojo/waiting";
const NAME: &str = "cerrojo/name";
const RECORD: &str = "cerrojo/record";
/// The `holderIdentity` that we have written. client-go keeps our annotations, so the record counts only while the two are equal.
const HOLDER: &str = "cerrojo/holder";
const SLUG_MAX: usize = 40;
/// For a foreign holder that names no duration: client-go's usual one.
const FOREIGN_TTL: Duration = Duration::from_secs(15);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Format {
    #[default]
    Cerrojo,
    ClientGo,
}

impl Format {
    pub(super) fn lease_name(self, key: Key<'_>) -> Answer<String> {
        match key {
            Key::Store => Ok(STORE.to_owned()),
            Key::Of(Kind::Job, name) => Ok(hashed("cerrojo-job", name, b"job\0")),
            Key::Of(Kind::Lock, name) if self == Self::Cerrojo => Ok(hashed("cerrojo", name, b"")),
            Key::Of(Kind::Lock, name) if is_plain(name.as_str()) => Ok(name.to_string()),
            Key::Of(Kind::Lock, _) => Err(RequestError::invalid(
                "with `format=client-go` a lock has the name of its Lease: up to 253 characters of a-z, 0-9, - and ., \
                 with a letter or digit at each end and beside each dot, and not cerrojo-store",
            )),
        }
    }

    /// Whether `spec` decides who holds the records of this kind.
    fn is_shared(self, kind: Kind) -> bool {
        self == Self::ClientGo && kind == Kind::Lock
    }

    /// Selects the Leases of this kind, percent-encoded.
    pub(super) fn selector(self, kind: Kind) -> String {
        match self.is_shared(kind) {
            true => format!("%21{KIND}"),
            false => format!("{KIND}%3D{}", label_of(kind)),
        }
    }

    /// Selects the Leases that somebody may wait for. client-go's have no queue that would tell.
    pub(super) fn awaited(self) -> String {
        if self == Self::Cerrojo { WAITING.to_owned() } else { self.selector(Kind::Lock) }
    }
}

fn label_of(kind: Kind) -> &'static str {
    if kind == Kind::Lock { "lock" } else { "job" }
}

/// Whether the text can name a namespace.
pub(super) fn is_label(text: &str) -> bool {
    text.len() <= 63 && is_part(text)
}

fn is_plain(name: &str) -> bool {
    name.len() <= 253 && name.split('.').all(is_part) && name != STORE
}

fn is_part(text: &str) -> bool {
    let is_allowed = |byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-');
    !text.is_empty() && text.trim_matches('-') == text && text.bytes().all(is_allowed)
}

fn hashed(prefix: &str, name: &LockName, salt: &[u8]) -> String {
    let lower = name.as_str().to_ascii_lowercase();
    let words = lower.split(|c: char| !c.is_ascii_alphanumeric()).filter(|word| !word.is_empty());
    let mut slug = words.collect::<Vec<_>>().join("-");
    slug.truncate(SLUG_MAX);
    let hash = OwnerId::from_bytes(hash(&[salt, name.as_str().as_bytes()].concat())).to_hex();
    let parts = [prefix, slug.trim_end_matches('-'), &hash];
    parts.into_iter().filter(|part| !part.is_empty()).collect::<Vec<_>>().join("-")
}

fn hash(bytes: &[u8]) -> [u8; 16] {
    digest(&SHA256, bytes).as_ref().first_chunk().copied().unwrap_or_default()
}

/// Many may read a Lease who must not release its lock. So it has a hash of the owner id, after the digits that are shown anyway.
pub(super) fn stored_owner(owner: OwnerId) -> OwnerId {
    let mut stored = hash(owner.as_bytes());
    stored.iter_mut().zip(owner.as_bytes()).take(4).for_each(|(byte, shown)| *byte = *shown);
    OwnerId::from_bytes(stored)
}

/// A write keeps what others have added, such as labels, finalizers and fields of later versions.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Lease {
    metadata: Metadata,
    #[serde(default)]
    spec: Spec,
}

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Metadata {
    name: String,
    /// Without it, a late write would create a deleted Lease again, whatever version it names.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    uid: String,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    resource_version: String,
    #[serde(default)]
    labels: BTreeMap<String, String>,
    #[serde(default)]
    annotations: BTreeMap<String, String>,
    /// The server keeps them if a write has none.
    #[serde(default, skip_serializing)]
    managed_fields: Vec<Managed>,
    #[serde(flatten)]
    others: Map<String, Value>,
}

#[derive(Clone, Deserialize)]
struct Managed {
    manager: Option<String>,
    time: Option<String>,
}

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Spec {
    holder_identity: Option<String>,
    lease_duration_seconds: Option<i32>,
    acquire_time: Option<String>,
    renew_time: Option<String>,
    lease_transitions: Option<i32>,
    #[serde(flatten)]
    others: Map<String, Value>,
}

/// Two values are one version of one Lease.
impl PartialEq for Lease {
    fn eq(&self, other: &Self) -> bool {
        self.preconditions() == other.preconditions()
    }
}

impl Lease {
    pub(super) fn name(&self) -> &str {
        &self.metadata.name
    }

    /// The `uid` and the `resourceVersion`.
    pub(super) fn preconditions(&self) -> (&str, &str) {
        (&self.metadata.uid, &self.metadata.resource_version)
    }

    /// The versions of all Leases of a cluster are numbers that rise with each write.
    pub(super) fn version(&self) -> Answer<u64> {
        let text = &self.metadata.resource_version;
        text.parse().ok().filter(|number| *number < FencingToken::MAX - 1).ok_or_else(|| {
            RequestError::invalid(format!(
                "the resourceVersion {text:?} cannot give a fencing token: use another store"
            ))
        })
    }

    pub(super) fn annotation(&self, name: &str) -> Option<&str> {
        self.metadata.annotations.get(name).map(String::as_str)
    }

    pub(super) fn annotate(&mut self, name: &str, value: impl Into<String>) {
        self.metadata.annotations.insert(name.to_owned(), value.into());
    }

    /// When the server has last seen a field change. `renewTime` is no substitute: it comes from a client's clock.
    fn written_secs(&self, format: Format) -> Option<u64> {
        let managed = &self.metadata.managed_fields;
        // If somebody has erased our entry, the others are too early.
        let has_ours = managed.iter().any(|entry| entry.manager.as_deref() == Some(MANAGER));
        let times = managed.iter().filter_map(|entry| secs_of(entry.time.as_deref()?));
        times.max().filter(|_| has_ours || self.foreign(format).is_some())
    }

    /// What the engine reads of this version.
    pub(super) fn look<V>(
        &self,
        (format, key): (Format, Key<'_>),
        version: V,
        now_secs: Option<u64>,
    ) -> Answer<Look<V>> {
        let damaged = |what: &str| {
            let text = format!("the Lease {} {what}: delete it once nobody uses it", self.name());
            RequestError::new(Cause::Corrupt, text)
        };
        let (text, foreign) = match key {
            Key::Store => {
                let id = self.metadata.uid.replace('-', "").parse::<StoreId>();
                (Marker::text(id.map_err(|_| damaged("has no UUID as its uid"))?), None)
            }
            Key::Of(kind, _) if format.is_shared(kind) => {
                (self.annotation(RECORD).unwrap_or_default().to_owned(), self.foreign(format))
            }
            Key::Of(_, name) => {
                let text = self
                    .annotation(RECORD)
                    .filter(|_| self.annotation(NAME) == Some(name.as_str()));
                (
                    text.ok_or_else(|| damaged("was not written by Cerrojo, or is damaged"))?
                        .to_owned(),
                    None,
                )
            }
        };
        let floor = NonZeroU64::MIN.saturating_add(self.version()?);
        let look = Look::new(Some((text, version))).with_floor(floor);
        Ok(look.with_times(self.written_secs(format), now_secs).overruled_by(foreign))
    }

    /// What another library has made of the lock since our last write, if anything.
    fn foreign(&self, format: Format) -> Option<Foreign> {
        let Spec { holder_identity, lease_duration_seconds, renew_time, .. } = &self.spec;
        let identity = holder_identity.as_deref().unwrap_or_default();
        let is_ours =
            self.annotation(RECORD).is_some() && self.annotation(HOLDER) == Some(identity);
        if format == Format::Cerrojo || is_ours {
            return None;
        }
        if identity.is_empty() {
            return Some(Foreign::Free);
        }
        let secs = lease_duration_seconds.and_then(|secs| u64::try_from(secs).ok());
        Some(Foreign::Held {
            owner: OwnerId::from_bytes(hash(identity.as_bytes())),
            host: identity.to_owned(),
            renewal: hash(format!("{identity:?} {renew_time:?}").as_bytes()),
            ttl: secs.map_or(FOREIGN_TTL, Duration::from_secs),
        })
    }

    /// `None` for a Lease that is no record of this kind.
    pub(super) fn listed(&self, format: Format, kind: Kind) -> Option<(LockName, Listed)> {
        let name = if format.is_shared(kind) { self.name() } else { self.annotation(NAME)? };
        let name: LockName = name.parse().ok()?;
        format.lease_name(Key::Of(kind, &name)).ok().filter(|lease| lease == self.name())?;
        let listed = Listed::new(name.clone());
        let size = self.annotation(RECORD).filter(|_| !format.is_shared(kind)).map(str::len);
        Some(match size.and_then(|size| size.try_into().ok()) {
            Some(size) => (name, listed.with_details(size, self.written_secs(format).unwrap_or(0))),
            None => (name, listed),
        })
    }

    /// The next version of `old`, or the first.
    pub(super) fn next(
        (format, key): (Format, Key<'_>),
        old: Option<&Self>,
        new: &Content,
    ) -> Answer<Self> {
        let mut lease = old.cloned().unwrap_or_default();
        lease.metadata.name = format.lease_name(key)?;
        let Key::Of(kind, name) = key else {
            lease.metadata.labels.insert(KIND.to_owned(), "store".to_owned());
            return Ok(lease);
        };
        lease.annotate(RECORD, &new.text);
        if format.is_shared(kind) {
            lease.share(new);
            return Ok(lease);
        }
        lease.annotate(NAME, name.as_str());
        lease.spec.show(new, UtcTime::now());
        let labels = &mut lease.metadata.labels;
        labels.insert(KIND.to_owned(), label_of(kind).to_owned());
        labels.remove(WAITING);
        labels.extend(new.has_waiters.then(|| (WAITING.to_owned(), "true".to_owned())));
        Ok(lease)
    }

    /// Writes `spec` as client-go reads it.
    fn share(&mut self, new: &Content) {
        // Only a foreign holder has no token. Its `spec` stays as it is.
        if new.holder.as_ref().is_some_and(|holder| holder.token.is_none()) {
            self.metadata.annotations.remove(HOLDER);
            return;
        }
        // client-go sees a renewal only if `renewTime` has another second. That must not depend on our wall clock.
        let last = self.spec.renew_time.as_deref().and_then(secs_of).unwrap_or(0);
        let next = UtcTime::from_millis(last.saturating_add(1).saturating_mul(1_000));
        let is_same_holder = self.spec.holder_identity == Some(identity_of(new));
        let now = UtcTime::now();
        self.spec.show(new, if is_same_holder { now.max(next) } else { now });
        self.annotate(HOLDER, identity_of(new));
    }
}

impl Spec {
    fn show(&mut self, new: &Content, now: UtcTime) {
        let (identity, now) = (identity_of(new), micro_time(now));
        if !identity.is_empty() && self.holder_identity.as_ref() != Some(&identity) {
            self.acquire_time = Some(now.clone());
            self.lease_transitions =
                Some(self.lease_transitions.map_or(0, |count| count.saturating_add(1)));
        }
        // A second more than the TTL, because client-go compares whole seconds.
        let secs = new.ttl.as_millis().div_ceil(1_000) + 1;
        self.lease_duration_seconds = Some(secs.try_into().unwrap_or(i32::MAX));
        (self.holder_identity, self.renew_time) = (Some(identity), Some(now));
    }
}

/// `HOST_OWNER`, in the manner of client-go's users. Empty for a free lock.
fn identity_of(new: &Content) -> String {
    let Some(holder) = &new.holder else { return String::new() };
    let first =
        format!("{}_{}", holder.identity.host.as_deref().unwrap_or("cerrojo"), holder.owner);
    match new.holders.saturating_sub(1) {
        0 => first,
        more => format!("{first}+{more}"),
    }
}

/// The server takes exactly six decimals.
fn micro_time(time: UtcTime) -> String {
    humantime::format_rfc3339_micros(SystemTime::from(time)).to_string()
}

fn secs_of(time: &str) -> Option<u64> {
    Some(humantime::parse_rfc3339(time).ok()?.duration_since(UNIX_EPOCH).ok()?.as_secs())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lease_name(format: Format, kind: Kind, name: &str) -> Answer<String> {
        format.lease_name(Key::Of(kind, &name.parse().unwrap()))
    }

    /// The hashes are those of `printf invoices/42 | sha256sum` and `printf 'job\0invoices/42' | sha256sum`.
    #[test]
    fn the_names_of_leases_stay() {
        let names = [Kind::Lock, Kind::Job]
            .map(|kind| lease_name(Format::Cerrojo, kind, "invoices/42").unwrap());
        assert_eq!(
            names,
            [
                "cerrojo-invoices-42-5b55c913165e516621abe41f2e4478ea",
                "cerrojo-job-invoices-42-4f4a60e43e31fa005e9c23045d0eb11b"
            ]
        );
    }

    #[test]
    fn each_name_has_a_valid_lease_of_its_own() {
        let long = ["x".repeat(512), format!("{}/y", "x".repeat(SLUG_MAX - 1))];
        let names = ["a", "A", "a/", "-", "é", "🔒", "..", "job-a", "store"]
            .into_iter()
            .chain(long.iter().map(String::as_str));
        let leases: Vec<_> = names
            .flat_map(|name| {
                [Kind::Lock, Kind::Job].map(|kind| lease_name(Format::Cerrojo, kind, name).unwrap())
            })
            .collect();
        assert!(leases.iter().all(|lease| is_plain(lease)), "{leases:?}");
        assert_eq!(leases.iter().collect::<std::collections::BTreeSet<_>>().len(), leases.len());
    }

    #[test]
    fn client_go_takes_only_the_names_of_leases() {
        assert_eq!(
            lease_name(Format::ClientGo, Kind::Lock, "80807133.example.com").unwrap(),
            "80807133.example.com"
        );
        for name in ["A", "a/b", "a..b", "-a", "a-.b", "..", "a?watch=1", STORE, &"x".repeat(254)] {
            assert!(lease_name(Format::ClientGo, Kind::Lock, name).is_err(), "{name}");
        }
    }

    #[test]
    fn a_stored_owner_keeps_only_the_digits_that_are_shown() {
        let owner = OwnerId::from_bytes([7; 16]);
        let stored = stored_owner(owner);
        assert!(stored.short() == owner.short() && !stored.to_hex()[8..].contains("0707"));
    }
}
