//! Asks the store where a waiting request stands.

use cerrojo::{AnyLocker, HolderInfo, LockName, Result, Share, spi::blocking_waiter};

use crate::{names::Names, standing::WaitStatus, store};

/// At how many names of a choice it looks.
const CHOICES_MAX: usize = 8;

/// What a request waits for.
pub(super) struct Awaited<'a> {
    pub(super) store: &'a AnyLocker,
    pub(super) names: &'a Names,
    pub(super) share: Share,
}

impl Awaited<'_> {
    /// Of a set, the first name that is not held yet counts. Of a choice, the one with the best place. `None` without names.
    pub(super) async fn standing(&self) -> Result<Option<WaitStatus>> {
        let names = self.names.distinct();
        let mut best: Option<WaitStatus> = None;
        let looked_at = if self.names.is_choice() { CHOICES_MAX } else { names.len() };
        for name in names.iter().take(looked_at) {
            let holders = self.store.holders(*name).await?;
            if self.names.is_choice() {
                let next = self.standing_at(name, holders).await;
                let next = WaitStatus { alternatives: names.len() - 1, ..next };
                best = best.into_iter().chain([next]).min_by_key(rank);
            } else if names.last() == Some(name) || !self.is_among(&holders) {
                return Ok(Some(self.standing_at(name, holders).await));
            }
        }
        Ok(best)
    }

    fn is_among(&self, holders: &[HolderInfo]) -> bool {
        holders.iter().any(|holder| holder.identity == *self.store.identity())
    }

    async fn standing_at(&self, name: &LockName, holders: Vec<HolderInfo>) -> WaitStatus {
        let waiters = store::waiters(self.store, name).await.ok().flatten();
        let queue = waiters.as_deref().unwrap_or_default();
        let own = queue.iter().position(|waiter| waiter.identity == *self.store.identity());
        let before = own.and_then(|own| queue.get(..own)).unwrap_or(queue);
        WaitStatus {
            name: name.clone(),
            alternatives: 0,
            may_be_granted: self.is_among(&holders) && waiters.is_some() && own.is_none(),
            waiter: blocking_waiter(&holders, before, self.share).cloned(),
            holder: holders.into_iter().next(),
            place: own.map(|own| own + 1),
            waiting: waiters.map(|waiters| waiters.len()),
        }
    }
}

/// The lower, the nearer to a grant.
fn rank(standing: &WaitStatus) -> usize {
    if standing.may_be_granted { 0 } else { standing.place.unwrap_or(usize::MAX) }
}
