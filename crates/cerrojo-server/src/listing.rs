//! All holders of many locks. A store lists only the earliest holder of each.

use cerrojo::{AnyLocker, HolderInfo, LockName, Result};
use futures_util::{StreamExt, TryStreamExt, stream};

use crate::store::Store;

/// A look at the whole store covers only so many holders, the first by name.
const LISTED_MAX: usize = 100_000;
/// How many locks are asked for their holders at a time.
const CALLS_MAX: usize = 16;

#[derive(Debug)]
pub(crate) struct Listing {
    /// By name, and then the earliest first.
    pub(crate) holders: Vec<HolderInfo>,
    /// Nothing is known of the names after this one.
    pub(crate) last: Option<LockName>,
}

impl Listing {
    pub(crate) async fn of_all(store: &Store) -> Result<Self> {
        let mut earliest = store.list("", None, LISTED_MAX + 1).await?;
        let last = cut(&mut earliest, LISTED_MAX);
        Self { holders: earliest, last }.completed(store, LISTED_MAX).await
    }

    /// Adds the later holders of each lock. It ends early, after a whole lock, when it has `holders_max`.
    pub(crate) async fn completed(self, store: &Store, holders_max: usize) -> Result<Self> {
        let (locker, mut holders) = (store.locker(), Vec::with_capacity(self.holders.len()));
        let mut left = self.holders.len();
        let calls = stream::iter(self.holders).map(|earliest| holders_of(locker.clone(), earliest));
        let mut locks = calls.buffered(CALLS_MAX);
        while let Some(lock) = locks.try_next().await? {
            holders.extend(lock);
            left -= 1;
            if holders.len() >= holders_max && left > 0 {
                return Ok(Self { last: holders.last().map(|it| it.name.clone()), holders });
            }
        }
        Ok(Self { holders, last: self.last })
    }

    /// The holders of each lock.
    pub(crate) fn locks(&self) -> impl Iterator<Item = &[HolderInfo]> {
        self.holders.chunk_by(|one, next| one.name == next.name)
    }

    pub(crate) fn covers(&self, name: &LockName) -> bool {
        self.last.as_ref().is_none_or(|last| name <= last)
    }
}

/// Keeps `limit` locks. Returns the last name that is kept, if there were more.
pub(crate) fn cut(earliest: &mut Vec<HolderInfo>, limit: usize) -> Option<LockName> {
    let has_more = earliest.len() > limit;
    earliest.truncate(limit);
    earliest.last().filter(|_| has_more).map(|last| last.name.clone())
}

async fn holders_of(locker: AnyLocker, earliest: HolderInfo) -> Result<Vec<HolderInfo>> {
    match earliest.share.is_exclusive() {
        true => Ok(vec![earliest]),
        false => Box::pin(locker.holders(&earliest.name)).await,
    }
}
