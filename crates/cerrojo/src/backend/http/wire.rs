//! What requests and answers hold. Unknown fields are ignored, so that a newer server may add some.

use std::{num::NonZeroU64, time::Duration};

use percent_encoding::{NON_ALPHANUMERIC, PercentEncode, utf8_percent_encode};
use serde::Deserialize;
use serde_json::{Value, json};

pub(super) use crate::values::text::Text;
use crate::{
    Activity, ErrorKind, HolderInfo, Identity, LockName, OwnerId, Share, StoreId, WaiterInfo,
};

/// A name in a query.
pub(super) fn encoded(name: &LockName) -> PercentEncode<'_> {
    utf8_percent_encode(name.as_str(), NON_ALPHANUMERIC)
}

#[derive(Debug, Deserialize)]
pub(super) struct Info {
    pub(super) fenced: bool,
    #[serde(default)]
    pub(super) stand_back_ms: u64,
    pub(super) answer_within_ms_max: Option<u64>,
}

/// The answer to `acquire`, unless it is an error.
#[derive(Debug, Deserialize)]
#[serde(untagged)]
pub(super) enum Acquire {
    Granted(Grant),
    NotYet(NotYet),
}

#[derive(Debug, Deserialize)]
pub(super) struct NotYet {
    pub(super) queued: bool,
    pub(super) resume: Option<String>,
}

#[derive(Debug, Deserialize)]
pub(super) struct Grant {
    pub(super) owner: Text<OwnerId>,
    /// `None` from a server that does not know shares, here and in all other answers.
    pub(super) share: Option<Text<Share>>,
    pub(super) token: Option<Text<NonZeroU64>>,
    pub(super) store_id: Option<Text<StoreId>>,
    pub(super) version: Option<Text<u64>>,
    pub(super) ttl_ms: u64,
    pub(super) valid_for_ms: u64,
    pub(super) waited_ms: u64,
}

#[derive(Debug, Deserialize)]
pub(super) struct Downgraded {
    pub(super) share: Text<Share>,
}

#[derive(Debug, Deserialize)]
pub(super) struct Released {
    pub(super) released: bool,
    pub(super) version: Option<Text<u64>>,
}

#[derive(Debug, Deserialize)]
pub(super) struct Holder {
    name: Text<LockName>,
    owner: String,
    share: Option<Text<Share>>,
    token: Option<Text<u64>>,
    host: Option<String>,
    pid: Option<u32>,
    label: Option<String>,
    held_for_ms: Option<u64>,
    ends_in_ms: Option<u64>,
    broken: bool,
    kept_until_ms: Option<u64>,
    awaits: Option<Text<LockName>>,
}

#[derive(Debug, Deserialize)]
#[serde(untagged)]
pub(super) enum Lock {
    Held(Holder),
    Free { held: bool },
}

#[derive(Debug, Deserialize)]
pub(super) struct Holders {
    pub(super) held: bool,
    pub(super) holders: Option<Vec<Holder>>,
}

#[derive(Debug, Deserialize)]
pub(super) struct Locks {
    pub(super) locks: Vec<Holder>,
    pub(super) next: Option<Text<LockName>>,
}

#[derive(Debug, Deserialize)]
pub(super) struct Waiter {
    id: String,
    share: Option<Text<Share>>,
    host: Option<String>,
    pid: Option<u32>,
    label: Option<String>,
    waited_for_ms: Option<u64>,
}

#[derive(Debug, Deserialize)]
pub(super) struct Waiters {
    pub(super) waiters: Vec<Waiter>,
}

#[derive(Debug, Deserialize)]
pub(super) struct Broken {
    pub(super) holder: Option<Holder>,
    pub(super) waiter: Option<Waiter>,
}

#[derive(Debug, Deserialize)]
pub(super) struct Pruned {
    pub(super) pruned: u64,
}

#[derive(Debug, Deserialize)]
pub(super) struct Problem {
    pub(super) kind: String,
    #[serde(default)]
    pub(super) status: u16,
    pub(super) detail: String,
    pub(super) holder: Option<Holder>,
    pub(super) waiter: Option<Waiter>,
    #[serde(default)]
    pub(super) removed: bool,
    pub(super) permits: Option<u32>,
}

impl Problem {
    /// Whether a server has refused a field that came with shares.
    pub(super) fn lacks_shares(&self) -> bool {
        ["unknown field `share`", "unknown field `holders`"]
            .iter()
            .any(|it| self.detail.contains(it))
    }

    /// Whether a server has refused a field that came with short requests.
    pub(super) fn is_from_older(&self) -> bool {
        let fields = ["answer_within", "resume", "version"];
        fields.iter().any(|field| self.detail.contains(&format!("unknown field `{field}`")))
    }

    pub(super) fn error_kind(&self) -> ErrorKind {
        match self.kind.as_str() {
            "contended" => ErrorKind::Contended,
            "lost" => ErrorKind::Lost,
            "unavailable" | "limit" => ErrorKind::Unavailable,
            "invalid" | "unauthenticated" | "forbidden" => ErrorKind::Invalid,
            "corrupt" => ErrorKind::Corrupt,
            _ => ErrorKind::Indeterminate,
        }
    }
}

impl From<Holder> for HolderInfo {
    fn from(holder: Holder) -> Self {
        Self {
            name: holder.name.0,
            owner: holder.owner,
            token: holder.token.map(|token| token.0),
            identity: Identity { host: holder.host, pid: holder.pid, label: holder.label },
            held_for: holder.held_for_ms.map(Duration::from_millis),
            ends_in: holder.ends_in_ms.map(Duration::from_millis),
            broken: holder.broken,
            share: share(holder.share),
            activity: Activity::of(holder.kept_until_ms, holder.awaits.map(|name| name.0)),
        }
    }
}

impl From<Waiter> for WaiterInfo {
    fn from(Waiter { id, share: asked, host, pid, label, waited_for_ms }: Waiter) -> Self {
        let waited_for = waited_for_ms.map(Duration::from_millis);
        Self { id, identity: Identity { host, pid, label }, share: share(asked), waited_for }
    }
}

pub(super) fn share(field: Option<Text<Share>>) -> Share {
    field.map_or(Share::Exclusive, |share| share.0)
}

/// A duration as a request has it, rounded up.
pub(super) fn duration(length: Duration) -> String {
    format!("{}ms", length.as_nanos().div_ceil(1_000_000))
}

/// The body of a request that names a lease.
pub(super) fn owned(name: &LockName, owner: OwnerId) -> Value {
    json!({"name": name.as_str(), "owner": owner.to_hex()})
}
