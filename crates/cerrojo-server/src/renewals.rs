//! The renewals of one lease go to the store one at a time. A client sends many copies of a renewal that is late, which must not all
//! reach a slow store. The newest goes next: an older one may be a copy that its client has left open, and no longer needs.
//!
//! Renewals share no answer: a release that names the version of one renewal must not end the lease of another.

use std::{
    collections::{HashMap, hash_map::Entry},
    sync::Arc,
};

use cerrojo::{LockName, OwnerId};
use tokio::sync::oneshot;

use crate::mutex::Mutex;

type Key = (LockName, OwnerId);

/// For each lease that has a permit, the renewals that wait for it.
#[derive(Clone, Debug, Default)]
pub(crate) struct Renewals(Arc<Mutex<HashMap<Key, Vec<oneshot::Sender<Permit>>>>>);

/// The right to renew a lease. It passes on when it is dropped.
#[derive(Debug)]
pub(crate) struct Permit {
    renewals: Renewals,
    key: Key,
}

impl Renewals {
    /// Waits for the right to renew this lease. Cancel safe.
    pub(crate) async fn permit(&self, name: &LockName, owner: OwnerId) -> Option<Permit> {
        let (sender, passed_on) = oneshot::channel();
        match self.0.lock().entry((name.clone(), owner)) {
            Entry::Occupied(mut waiting) => waiting.get_mut().push(sender),
            Entry::Vacant(free) => {
                let key = free.insert_entry(Vec::new()).key().clone();
                return Some(Permit { renewals: self.clone(), key });
            }
        }
        passed_on.await.ok()
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        let mut all = self.renewals.0.lock();
        let Some(waiting) = all.get_mut(&self.key) else { return };
        waiting.retain(|sender| !sender.is_closed());
        let Some(newest) = waiting.pop() else {
            all.remove(&self.key);
            return;
        };
        drop(all);
        drop(newest.send(Self { renewals: self.renewals.clone(), key: self.key.clone() }));
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn the_newest_renewal_of_a_lease_goes_next_and_nothing_is_left() {
        let (renewals, name) = (Renewals::default(), "x".parse().unwrap());
        let owner = OwnerId::random();
        let first = renewals.permit(&name, owner).now_or_never().unwrap();
        let mut waiting = [(); 3].map(|()| Box::pin(renewals.permit(&name, owner)));
        assert!(waiting.iter_mut().all(|it| it.now_or_never().is_none()));
        assert!(renewals.permit(&name, OwnerId::random()).now_or_never().is_some());
        let [mut old, new, closed] = waiting;
        drop((closed, first));
        assert!((&mut old).now_or_never().is_none());
        assert!(new.now_or_never().flatten().is_some());
        assert!(old.now_or_never().flatten().is_some());
        assert!(renewals.0.lock().is_empty());
    }
}
