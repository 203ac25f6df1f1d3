//! The fields of answers. Tokens are strings: a JSON number is exact only up to 2^53.

use std::time::Duration;

use cerrojo::{
    Activity, HolderInfo, Identity, Instant, LockName, OwnerId, Share, StoreId, Ttl, WaiterInfo,
};
use serde::Serialize;

/// A lease. You may act until `waited_ms + valid_for_ms` after you sent the request.
#[derive(Clone, Debug, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(crate) struct Grant {
    name: String,
    /// A secret: it renews and releases the lease.
    owner: String,
    /// What the lease takes of the name: `exclusive`, `shared`, or permits such as `2/4`.
    share: String,
    /// The fencing token; null on an approximate store.
    token: Option<String>,
    /// The id of the store that granted the token.
    store_id: Option<String>,
    /// The state of the lease, for `release`. Each renewal changes it. Null if the store has none.
    version: Option<String>,
    /// The TTL that the store granted.
    ttl_ms: u64,
    pub(crate) valid_for_ms: u64,
    waited_ms: u64,
}

/// What the store has granted.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Terms {
    pub(crate) owner: OwnerId,
    pub(crate) share: Share,
    pub(crate) token: Option<u64>,
    pub(crate) store_id: Option<StoreId>,
    pub(crate) version: Option<u64>,
    pub(crate) ttl: Ttl,
    pub(crate) valid_until: Instant,
}

impl Grant {
    /// The client sent its request before it was `received`, so its own count ends before the lease does.
    pub(crate) fn new(name: &LockName, terms: &Terms, received: Instant) -> Self {
        let whole = terms.valid_until.since(received);
        let waited = whole.saturating_sub(terms.ttl.get());
        Self {
            name: name.to_string(),
            owner: terms.owner.to_hex(),
            share: terms.share.to_string(),
            token: terms.token.map(|token| token.to_string()),
            store_id: terms.store_id.map(|id| id.to_string()),
            version: terms.version.map(|version| version.to_string()),
            ttl_ms: millis(terms.ttl.get()),
            valid_for_ms: millis(whole - waited),
            waited_ms: waited_ms(waited),
        }
    }
}

/// The waited time, less the allowance for drift: the client's clock may be slower than ours.
fn waited_ms(waited: Duration) -> u64 {
    millis(waited - waited / 100)
}

/// You may act until `waited_ms + valid_for_ms` after you sent the request.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(crate) struct Term {
    name: String,
    valid_for_ms: u64,
    waited_ms: u64,
}

impl Term {
    pub(crate) fn new(name: &LockName, received: Instant, valid_until: Instant) -> Self {
        let now = Instant::now().min(valid_until);
        Self {
            name: name.to_string(),
            valid_for_ms: millis(valid_until.since(now)),
            waited_ms: waited_ms(now.since(received)),
        }
    }
}

/// Neither a grant nor a refusal so far. Repeat the request at once, at any server, with what is left of `wait`.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(crate) struct NotYet {
    pub(crate) name: String,
    /// False: the store has not answered this server yet. Ask another server too.
    pub(crate) queued: bool,
    /// Send it with the next request.
    pub(crate) resume: Option<String>,
}

/// A line of a hold.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(tag = "event", rename_all = "lowercase")]
pub(crate) enum HoldLine {
    Granted(Grant),
    Held(Term),
    Lost { name: String },
    Reconnect(Term),
}

/// A holder of a lock. Fields that the store does not know are null.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(crate) struct Holder {
    name: String,
    held: bool,
    /// The first eight digits of the owner id.
    owner: String,
    /// `exclusive`, `shared`, or permits such as `2/4`.
    share: String,
    token: Option<String>,
    host: Option<String>,
    #[cfg_attr(test, schema(format = Int64))]
    pid: Option<u32>,
    label: Option<String>,
    held_for_ms: Option<u64>,
    ends_in_ms: Option<u64>,
    /// Renewals are refused.
    broken: bool,
    /// Its job has ended, and it keeps the lock until this time, in milliseconds since 1970.
    kept_until_ms: Option<u64>,
    /// It needs this name too, and waits for it.
    awaits: Option<String>,
}

impl From<&HolderInfo> for Holder {
    fn from(holder: &HolderInfo) -> Self {
        Self {
            name: holder.name.to_string(),
            held: true,
            owner: holder.owner.clone(),
            share: holder.share.to_string(),
            token: holder.token.map(|token| token.to_string()),
            host: holder.identity.host.clone(),
            pid: holder.identity.pid,
            label: holder.identity.label.clone(),
            held_for_ms: holder.held_for.map(millis),
            ends_in_ms: holder.ends_in.map(millis),
            broken: holder.broken,
            kept_until_ms: holder.activity.as_ref().and_then(Activity::kept_until_ms),
            awaits: holder.activity.as_ref().and_then(Activity::awaits).map(ToString::to_string),
        }
    }
}

/// The fields of the earliest holder, and all holders.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(crate) struct HeldLock {
    #[serde(flatten)]
    earliest: Holder,
    /// The earliest first.
    holders: Vec<Holder>,
}

impl HeldLock {
    pub(crate) fn of(holders: &[HolderInfo]) -> Option<Self> {
        let earliest = holders.first()?.into();
        Some(Self { earliest, holders: holders.iter().map(Into::into).collect() })
    }
}

/// A held lock, or a name with `held: false`.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(untagged)]
pub(crate) enum Lock {
    Held(Box<HeldLock>),
    Free { name: String, held: bool },
}

#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(crate) struct Locks {
    pub(crate) locks: Vec<HeldLock>,
    /// The `after` of the next page; null after the last one.
    pub(crate) next: Option<String>,
}

#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(crate) struct Waiter {
    id: String,
    /// What it asks for.
    share: String,
    host: Option<String>,
    #[cfg_attr(test, schema(format = Int64))]
    pid: Option<u32>,
    label: Option<String>,
    waited_for_ms: Option<u64>,
}

impl From<WaiterInfo> for Waiter {
    fn from(WaiterInfo { id, identity, share, waited_for, .. }: WaiterInfo) -> Self {
        let Identity { host, pid, label } = identity;
        Self {
            id,
            share: share.to_string(),
            host,
            pid,
            label,
            waited_for_ms: waited_for.map(millis),
        }
    }
}

#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(crate) struct Waiters {
    pub(crate) name: String,
    /// The next one first, and 1,000 at most.
    pub(crate) waiters: Vec<Waiter>,
}

#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(crate) struct Downgraded {
    pub(crate) name: String,
    /// Always `shared`.
    pub(crate) share: String,
}

#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(crate) struct Released {
    pub(crate) name: String,
    /// False only if the request names a `version`, and the lease has another.
    pub(crate) released: bool,
    /// The present version of a lease that stays.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) version: Option<String>,
}

#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(crate) struct Cancelled {
    pub(crate) name: String,
    /// Whether the owner was waiting at this server.
    pub(crate) cancelled: bool,
}

#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(crate) struct Broken {
    pub(crate) name: String,
    /// When the shares of the broken holders are free: `now` or `at_expiry`.
    pub(crate) free: &'static str,
    /// The first of `holders`; null if nobody held the lock.
    pub(crate) holder: Option<Holder>,
    /// The holders that were broken.
    pub(crate) holders: Vec<Holder>,
    /// The waiter that was removed, if the request has named one and it was there.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) waiter: Option<Waiter>,
}

#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(crate) struct Described {
    pub(crate) name: String,
}

#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(crate) struct Pruned {
    pub(crate) pruned: u64,
}

pub(crate) fn millis(length: Duration) -> u64 {
    u64::try_from(length.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_clients_count_never_passes_the_validity() {
        let (name, received) = ("a".parse().unwrap(), Instant::from_nanos(1 << 40));
        for (until_ms, wanted) in [(0, (0, 0)), (29_700, (0, 29_700)), (130_000, (99_000, 30_000))]
        {
            let valid_until = received + Duration::from_millis(until_ms);
            let (owner, share, ttl) = (OwnerId::random(), Share::Exclusive, Ttl::default());
            let (token, store_id, version) = Default::default();
            let terms = Terms { owner, share, token, store_id, version, ttl, valid_until };
            let grant = Grant::new(&name, &terms, received);
            assert_eq!((grant.waited_ms, grant.valid_for_ms), wanted);
        }
    }
}
