//! The releases of one locker that have no answer yet. A request that does not wait lets them go first, so that a guard which was
//! just dropped does not refuse it.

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

/// The name, and the address of the release.
type Key = (LockName, usize);

#[derive(Debug, Default)]
pub(crate) struct OwnReleases(Mutex<BTreeMap<Key, Arc<Release>>>);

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
    pub(super) fn begin(self: &Arc<Self>, name: &LockName) -> Releasing {
        let release = Arc::new(Release { begun: Instant::now(), answered: Flag::default() });
        let key = (name.clone(), Arc::as_ptr(&release).addr());
        self.all().insert(key.clone(), release);
        Releasing { releases: Arc::clone(self), key }
    }

    /// Waits for the first attempt of each release of `name` that has begun by now, within the time limit of that attempt.
    pub(crate) async fn wait_for(&self, name: &LockName) {
        for release in self.of(name) {
            // The keeper of that lease may be on an idle runtime.
            let answered = clock::until(release.begun + CALL_LIMIT, release.answered.wait());
            let _ = Box::pin(answered).await;
        }
    }

    fn of(&self, name: &LockName) -> Vec<Arc<Release>> {
        let keys = (name.clone(), usize::MIN)..=(name.clone(), usize::MAX);
        self.all().range(keys).map(|(_, release)| Arc::clone(release)).collect()
    }

    fn all(&self) -> MutexGuard<'_, BTreeMap<Key, Arc<Release>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Releasing {
    fn drop(&mut self) {
        let release = self.releases.all().remove(&self.key);
        if let Some(release) = release {
            release.answered.set();
        }
    }
}
