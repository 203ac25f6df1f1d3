//! Releases. Each request names the version of the lease that was seen last, so a late one does nothing to a renewed lease.

use std::sync::Arc;

use serde_json::Value;

use super::{
    channel::Call,
    error::{Failed, HttpError, lost_or},
    link::{Link, Plan, Repeat},
    wire::{Released, owned},
};
use crate::{
    Error, ErrorKind, LockName, OwnerId, Result, clock,
    spi::{CALL_LIMIT, terms::lost_unless},
};

/// How often a release is tried while others keep renewing the lease.
const TRIES_MAX: usize = 16;

/// Releases the lease, even if it was renewed since `version`.
pub(super) async fn release(
    link: &Link,
    lease: (&LockName, OwnerId),
    version: &mut Option<u64>,
) -> Result<()> {
    let mut has_strays = false;
    for _ in 0..TRIES_MAX {
        match ask(link, lease, *version, &mut has_strays).await? {
            None => return Ok(()),
            present => {
                // The store has versions, and none is 0. So the copies of such a request free nothing either.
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
    // Usually `lost`, which need not wait for a request at a frozen server.
    Ok(link.post::<Released>("release", &owned(name, owner)).await.map(drop)?)
}

/// Returns the present version if the lease has another one, and stays.
pub(super) async fn release_once(
    link: &Link,
    lease: (&LockName, OwnerId),
    version: Option<u64>,
) -> Result<Option<u64>> {
    ask(link, lease, version, &mut false).await
}

/// `has_strays`: whether a request of this release has had no answer, and may have freed the lock.
async fn ask(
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
    let answer = match post(link, &body, has_strays).await {
        Err(Failed { error: HttpError::Refused(problem), .. }) if problem.is_from_older() => {
            link.note_older();
            post(link, &owned(name, owner), has_strays).await
        }
        answer => answer,
    };
    match answer {
        Ok(Released { released: false, version: Some(present) }) => Ok(Some(present.0)),
        Ok(Released { released, .. }) => lost_unless(released, name).map(|()| None),
        Err(failed) => Err(not_released(failed.with_strays(*has_strays), name)),
    }
}

async fn post(link: &Link, body: &Value, has_strays: &mut bool) -> Result<Released, Failed> {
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

/// For an owner that has no lease any more, and whose earlier request may still be granted. Releases twice more in the background,
/// the last time when any call of a running server to its store has ended.
pub(super) fn release_strays(link: &Arc<Link>, name: &LockName, owner: OwnerId) {
    let (link, name) = (Arc::downgrade(link), name.clone());
    drop(tokio::spawn(async move {
        for pause in [CALL_LIMIT / 5, CALL_LIMIT] {
            clock::sleep(pause).await;
            let Some(link) = link.upgrade() else { return };
            drop(give_back(&link, &name, owner).await);
        }
    }));
}
