//! A lease from a server, and the calls that renew, change and release it.

use std::{sync::Arc, time::Duration};

use serde::de::IgnoredAny;
use serde_json::{Value, json};

use super::{
    channel::Call,
    error::{Failed, HttpError, lacks_shares, lost_or},
    link::{Link, Plan, Repeat},
    wire::{self, Downgraded, Grant, Released, Text, owned},
};
use crate::{
    Activity, Error, ErrorKind, FencedGrant, LockName, OwnerId, Result, Share, Token, Ttl,
    clock::{self, Instant},
    runtime::process::spawn_confined,
    spi::{CALL_LIMIT, Lease, not_held, terms::lost_unless},
};

/// The shortest time limit of a renewal.
const RENEWAL_LIMIT_MIN: Duration = Duration::from_millis(90);
/// How often a release is tried while others keep renewing the lease.
const TRIES_MAX: usize = 16;

/// A lease of an [`Http`](super::Http) store.
#[derive(Debug)]
pub struct HttpLease<T: Token> {
    link: Arc<Link>,
    name: LockName,
    owner: OwnerId,
    grant: T::Grant,
    /// `None`: the server does not know shares.
    share: Option<Share>,
    /// The TTL that each renewal asks for.
    asked: Ttl,
    ttl: Ttl,
    version: Option<u64>,
    counted_from: Instant,
    certain_for: Duration,
    /// Whether a server may still act on a request for it, and grant the lock again after the release.
    has_strays: bool,
}

impl<T: Token> HttpLease<T> {
    /// The lease in the answer to a request that was sent at `sent`.
    pub(super) fn of(
        link: &Arc<Link>,
        (name, asked): (&LockName, Ttl),
        answer: &Grant,
        sent: Instant,
    ) -> Result<Self> {
        let fenced = answer.token.zip(answer.store_id);
        let fenced = fenced.map(|(number, store)| FencedGrant { number: number.0, store: store.0 });
        let ttl = Ttl::millis(answer.ttl_ms)?;
        Ok(Self {
            link: Arc::clone(link),
            name: name.clone(),
            owner: answer.owner.0,
            grant: T::grant(fenced).ok_or_else(|| another_store(name))?,
            share: answer.share.map(|share| share.0),
            version: answer.version.map(|version| version.0),
            asked,
            ttl,
            counted_from: (sent + Duration::from_millis(answer.waited_ms)).min(Instant::now()),
            certain_for: Duration::from_millis(answer.valid_for_ms).min(ttl.get()),
            has_strays: false,
        })
    }

    pub(super) fn with_strays(self, has_strays: bool) -> Self {
        Self { has_strays, ..self }
    }

    /// On etcd and ZooKeeper, a renewal answers the longest TTL that anyone has asked for. The keeper goes on at its own pace.
    pub(super) fn at_most(mut self, ttl: Ttl) -> Self {
        self.ttl = self.ttl.min(ttl.max(self.asked));
        self.certain_for = self.certain_for.min(self.ttl.get());
        self
    }

    pub(super) fn has_share(&self) -> bool {
        self.share.is_some()
    }

    pub(super) async fn renewed(
        link: &Arc<Link>,
        (name, owner): (&LockName, OwnerId),
        ttl: Ttl,
        limit: Duration,
    ) -> Result<Self> {
        let body = json!({
            "name": name.as_str(), "owner": owner.to_hex(), "ttl": wire::duration(ttl.get()),
        });
        let answer = link.ask(|_| Call::post("renew", &body), Plan::repeating(limit)).await;
        let answer = answer.map_err(|failed| lost_or(failed, name))?;
        Self::of(link, (name, ttl), &answer.value, answer.sent)
    }
}

impl<T: Token> Lease for HttpLease<T> {
    type Token = T;

    fn owner(&self) -> OwnerId {
        self.owner
    }

    fn grant(&self) -> T::Grant {
        self.grant
    }

    fn counted_from(&self) -> Instant {
        self.counted_from
    }

    fn ttl(&self) -> Ttl {
        self.ttl
    }

    fn share(&self) -> Share {
        self.share.unwrap_or_default()
    }

    fn version(&self) -> Option<u64> {
        self.version
    }

    fn certain_for(&self) -> Duration {
        self.certain_for
    }

    fn ends_by_itself(&self) -> bool {
        true
    }

    async fn renew(&mut self) -> Result<()> {
        // The limit is below the keeper's, so that the keeper's next attempt has a new connection.
        let limit =
            (self.ttl.get() * 3 / 10).max(RENEWAL_LIMIT_MIN).min(self.link.config.call_limit);
        let renewed =
            Self::renewed(&self.link, (&self.name, self.owner), self.asked, limit).await?;
        if T::store(&renewed.grant) != T::store(&self.grant) {
            return Err(another_store(&self.name));
        }
        // A late request of ours may have got a new grant, with another token. This grant has ended then.
        if T::number(&renewed.grant) != T::number(&self.grant) {
            return Err(not_held(&self.name));
        }
        let (share, has_strays) = (renewed.share.or(self.share), self.has_strays);
        *self = Self { share, has_strays, ..renewed.at_most(self.ttl) };
        Ok(())
    }

    async fn release(&mut self) -> Result<()> {
        let released = release(&self.link, (&self.name, self.owner), &mut self.version).await;
        let is_over = released.as_ref().err().is_none_or(|error| error.kind() == ErrorKind::Lost);
        if is_over && std::mem::take(&mut self.has_strays) {
            release_strays(&self.link, &self.name, self.owner);
        }
        released
    }

    async fn abandon(&mut self) -> Result<()> {
        let other = release_once(&self.link, (&self.name, self.owner), self.version).await?;
        lost_unless(other.is_none(), &self.name)
    }
}

pub(super) async fn downgrade(link: &Link, name: &LockName, owner: OwnerId) -> Result<()> {
    let answer = link.post::<Downgraded>("downgrade", &owned(name, owner)).await;
    match answer {
        Ok(Downgraded { share: Text(Share::Shared) }) => Ok(()),
        Err(failed) if !failed.error.is_unknown_path() => Err(lost_or(failed, name)),
        _ => Err(lacks_shares(name)),
    }
}

pub(super) async fn set_activity(
    link: &Link,
    name: &LockName,
    owner: OwnerId,
    activity: Option<&Activity>,
) -> Result<()> {
    let body = json!({
        "name": name.as_str(),
        "owner": owner.to_hex(),
        "kept_until_ms": activity.and_then(Activity::kept_until_ms),
        "awaits": activity.and_then(Activity::awaits).map(LockName::as_str),
    });
    link.post::<IgnoredAny>("activity", &body)
        .await
        .map(drop)
        .map_err(|failed| lost_or(failed, name))
}

fn another_store(name: &LockName) -> Error {
    let message = format!(
        "the lock server answered for `{name}` from another store than before: all servers at this address need the same store"
    );
    Error::new(ErrorKind::Corrupt, message)
}

/// Releases the lease, even if it was renewed since `version`. Each request names the version that was seen last, so a late
/// request does nothing to a renewed lease. After a change it asks again without a pause, up to `TRIES_MAX` times.
pub(super) async fn release(
    link: &Link,
    lease: (&LockName, OwnerId),
    version: &mut Option<u64>,
) -> Result<()> {
    let mut has_strays = false;
    for _ in 0..TRIES_MAX {
        match ask_release(link, lease, *version, &mut has_strays).await? {
            None => return Ok(()),
            present => {
                // No lease has version 0, so the copies of a request that names it free nothing either.
                has_strays &= *version != Some(0);
                *version = present;
            }
        }
    }
    let message = format!("`{}` was not released: other clients keep renewing it", lease.0);
    Err(Error::new(ErrorKind::Unavailable, message))
}

/// Removes whatever the owner has: no other process knows it.
pub(super) async fn give_back(link: &Link, name: &LockName, owner: OwnerId) -> Result<()> {
    // The usual answer is `lost`, which need not wait for an earlier request at a frozen server.
    Ok(link.post::<Released>("release", &owned(name, owner)).await.map(drop)?)
}

/// Returns the present version if the lease has another one, and stays.
pub(super) async fn release_once(
    link: &Link,
    lease: (&LockName, OwnerId),
    version: Option<u64>,
) -> Result<Option<u64>> {
    ask_release(link, lease, version, &mut false).await
}

/// `has_strays`: whether a request of this release has had no answer, and may have freed the lock.
async fn ask_release(
    link: &Link,
    (name, owner): (&LockName, OwnerId),
    version: Option<u64>,
    has_strays: &mut bool,
) -> Result<Option<u64>> {
    let mut body = owned(name, owner);
    if let Some((fields, version)) = body.as_object_mut().zip(version)
        && link.is_current()
    {
        fields.insert("version".to_owned(), version.to_string().into());
    }
    let answer = match post_release(link, &body, has_strays).await {
        Err(Failed { error: HttpError::Refused(problem), .. }) if problem.is_from_older() => {
            link.note_older();
            post_release(link, &owned(name, owner), has_strays).await
        }
        answer => answer,
    };
    match answer {
        Ok(Released { released: false, version: Some(present) }) => Ok(Some(present.0)),
        Ok(Released { released, .. }) => lost_unless(released, name).map(|()| None),
        Err(failed) => Err(not_released(failed.with_strays(*has_strays), name)),
    }
}

async fn post_release(
    link: &Link,
    body: &Value,
    has_strays: &mut bool,
) -> Result<Released, Failed> {
    let plan = Plan::new(Some(link.config.call_limit), Repeat::Refused);
    let answer = link.ask(|_| Call::post("release", body), plan).await;
    *has_strays |= answer.as_ref().map_or_else(|failed| failed.has_strays, |it| it.has_strays);
    Ok(answer?.value)
}

fn not_released(failed: Failed, name: &LockName) -> Error {
    let has_strays = failed.has_strays;
    match lost_or(failed, name) {
        error if error.kind() == ErrorKind::Lost && has_strays => {
            let message = format!(
                "`{name}` is not held by this owner now, but the first request to release it had no answer"
            );
            Error::new(ErrorKind::Indeterminate, message)
        }
        error => error,
    }
}

/// Cleans up for an owner that has no lease any more, but whose earlier request may still be granted.
/// Releases in the background after 1 s, and again 5 s later, when any call of a running server to its store has ended.
pub(super) fn release_strays(link: &Arc<Link>, name: &LockName, owner: OwnerId) {
    let (link, name) = (Arc::downgrade(link), name.clone());
    drop(spawn_confined(async move {
        for pause in [CALL_LIMIT / 5, CALL_LIMIT] {
            clock::sleep(pause).await;
            let Some(link) = link.upgrade() else { return };
            drop(give_back(&link, &name, owner).await);
        }
    }));
}
