//! Follows who leads.

use std::{sync::Arc, time::Duration};

use super::acquiring::Core;
#[cfg(doc)]
use crate::Locker;
use crate::{
    Error, HolderInfo, LockName, Result,
    clock::{self, Instant},
};

const INTERVAL: Duration = Duration::from_millis(100);
const INTERVAL_MIN: Duration = Duration::from_millis(1);
const INTERVAL_MAX: Duration = Duration::from_secs(24 * 60 * 60);

/// The leaders of one name, one after the other: [`Locker::leaders`].
///
/// It asks the store every 100 ms, and only during a call of [`next`](Self::next). So it can miss a shorter term. A leader may
/// have lost its lease by the time you read of it: use it to find the leader, and a fence to stop an old one.
#[must_use = "the store is asked only by `next`"]
#[derive(Debug)]
pub struct Leaders {
    core: Arc<Core>,
    name: Result<LockName>,
    interval: Duration,
    asked_at: Option<Instant>,
    /// The owner and token of the last leader that was returned.
    told: Option<Option<(String, Option<u64>)>>,
}

impl Leaders {
    pub(super) fn new(core: Arc<Core>, name: Result<LockName>) -> Self {
        Self { core, name, interval: INTERVAL, asked_at: None, told: None }
    }

    /// The time between two questions to the store, from 1 ms to 24 h. Default: 100 ms.
    pub fn every(mut self, interval: Duration) -> Self {
        self.interval = interval.clamp(INTERVAL_MIN, INTERVAL_MAX);
        self
    }

    /// The first call returns who leads now, and each later call waits for a change. `None`: nobody leads.
    ///
    /// The candidate's name is the [label](crate::Identity::label) of the holder. A new term of the same candidate is a change.
    ///
    /// # Errors
    ///
    /// As [`Locker::holder_of`]. The next call asks again.
    ///
    /// # Cancel safety
    ///
    /// May be dropped and called again at any time.
    pub async fn next(&mut self) -> Result<Option<HolderInfo>> {
        let name = self.name.as_ref().map_err(|why| Error::new(why.kind(), why.to_string()))?;
        loop {
            if let Some(asked_at) = self.asked_at {
                clock::sleep_until(asked_at + self.interval).await;
            }
            self.asked_at = Some(Instant::now());
            let leader = self.core.holder(name).await?.filter(|holder| holder.share.is_exclusive());
            let term = Some(leader.as_ref().map(|leader| (leader.owner.clone(), leader.token)));
            if term != self.told {
                self.told = term;
                return Ok(leader);
            }
        }
    }
}
