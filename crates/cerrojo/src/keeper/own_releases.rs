//! What one locker is giving up, and has no answer for yet: releases, and acquisitions that were dropped. A request that waits no
//! longer lets them go first, so that they do not refuse it.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use crate::{
    LockName,
    clock::{self, Instant},
    runtime::flag::Flag,
    spi::CALL_LIMIT,
};

/// The last part numbers the releases as they begin.
type Key = (LockName, Of, u64);

/// What is given up.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Of {
    Acquisition,
    Lease,
}

#[derive(Debug, Default)]
pub(crate) struct OwnReleases(Mutex<Releases>);

#[derive(Debug, Default)]
struct Releases {
    listed: BTreeMap<Key, Arc<Release>>,
    last: u64,
}

#[derive(Debug)]
struct Release {
    begun: Instant,
    answered: Flag,
}

/// Lists a release until it is dropped.
#[derive(Debug)]
pub(super) struct Releasing {
    releases: Arc<OwnReleases>,
    key: Key,
}

impl OwnReleases {
    pub(super) fn begin(self: &Arc<Self>, name: &LockName, of: Of) -> Releasing {
        let release = Arc::new(Release { begun: Instant::now(), answered: Flag::default() });
        let mut all = self.all();
        all.last += 1;
        let key = (name.clone(), of, all.last);
        all.listed.insert(key.clone(), release);
        drop(all);
        Releasing { releases: Arc::clone(self), key }
    }

    /// Waits for the first attempt of each release of `name` that has begun by now, within the time limit of that attempt. In all,
    /// it waits for at most one such limit after `since`, or after now.
    pub(crate) async fn wait_for(&self, name: &LockName, mut since: Option<Instant>) {
        // An acquisition that is granted after all ends by beginning the release of its lease.
        for of in [Of::Acquisition, Of::Lease] {
            let mut below = u64::MAX;
            while let Some((number, release)) = self.newest(name, of, below) {
                // The keeper of that lease may be on an idle runtime.
                let end = release.begun.min(*since.get_or_insert_with(Instant::now)) + CALL_LIMIT;
                if Box::pin(clock::until(end, release.answered.wait())).await.is_err() {
                    break;
                }
                below = number;
            }
        }
    }

    fn newest(&self, name: &LockName, of: Of, below: u64) -> Option<(u64, Arc<Release>)> {
        let keys = (name.clone(), of, 0)..(name.clone(), of, below);
        self.all().listed.range(keys).next_back().map(|(key, it)| (key.2, Arc::clone(it)))
    }

    fn all(&self) -> MutexGuard<'_, Releases> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Releasing {
    fn drop(&mut self) {
        let release = self.releases.all().listed.remove(&self.key);
        if let Some(release) = release {
            release.answered.set();
        }
    }
}
