//! How a worker is coordinated with the torture and with other workers.
//!
//! A cue names the step at which the worker must wait for a fault. An offer passes an owner id to another worker. Each offer is
//! a file, which only one worker can move away.

use std::{
    fs, io,
    path::{Path, PathBuf},
    sync::{Condvar, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use cerrojo::{AnyGuard, Instant, clock};
use serde::{Deserialize, Serialize};

use crate::{
    stage,
    torture::messages::{Cue, Order},
};

#[derive(Debug, Default)]
pub(super) struct Cues {
    cue: Mutex<Option<Cue>>,
    changed: Condvar,
}

impl Cues {
    pub(super) fn obey(&self, order: Order) {
        *self.lock() = match order {
            Order::Cue(cue) => Some(cue),
            Order::Go => None,
        };
        self.changed.notify_all();
    }

    pub(super) fn current(&self) -> Option<Cue> {
        *self.lock()
    }

    /// Says that the step is reached, and blocks until the order to go on.
    pub(super) fn reach(&self, cue: Cue) -> io::Result<()> {
        stage::say(&cue.number)?;
        drop(self.changed.wait_while(self.lock(), |current| *current == Some(cue)));
        Ok(())
    }

    fn lock(&self) -> MutexGuard<'_, Option<Cue>> {
        self.cue.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

pub(super) const LOOK_EVERY: Duration = Duration::from_millis(10);

/// How long a worker waits for its offer to be taken up.
const TAKEN_WITHIN: Duration = Duration::from_millis(700);

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Offer {
    from: String,
    pub(super) lock: String,
    pub(super) owner: String,
    /// Whether the taker may use the counters. One token does not order two writers.
    pub(super) has_counters: bool,
    /// How long the taker keeps the lease.
    pub(super) keep: Duration,
}

#[derive(Debug)]
pub(super) struct Offers {
    client: String,
    open: PathBuf,
    /// An offer is here while its taker resumes the lease.
    taken: PathBuf,
}

impl Offers {
    pub(super) fn new(folder: &Path, client: &str) -> io::Result<Self> {
        let (open, taken) = (folder.join("open"), folder.join("taken"));
        [&open, &taken].into_iter().try_for_each(fs::create_dir_all)?;
        Ok(Self { client: client.to_owned(), open, taken })
    }

    pub(super) fn offer(&self, guard: &AnyGuard, keep: Duration) -> Offer {
        let (lock, owner) = (guard.name().to_string(), guard.owner().to_hex());
        Offer { from: self.client.clone(), lock, owner, has_counters: false, keep }
    }

    /// Returns once another worker has tried to resume the lease, or none has for a while.
    pub(super) async fn post(&self, offer: &Offer) -> io::Result<()> {
        let (open, taken) = (self.open.join(&offer.owner), self.taken.join(&offer.owner));
        fs::write(&open, serde_json::to_vec(offer)?)?;
        let end = Instant::now() + TAKEN_WITHIN;
        while (open.exists() || taken.exists()) && Instant::now() < end {
            clock::sleep(LOOK_EVERY).await;
        }
        Ok(())
    }

    /// Takes another worker's offer, if there is one. [`Offers::close`] must follow.
    pub(super) fn take(&self) -> io::Result<Option<Offer>> {
        Ok(fs::read_dir(&self.open)?.flatten().find_map(|file| self.take_file(&file.path())))
    }

    pub(super) fn close(&self, offer: &Offer) -> io::Result<()> {
        fs::remove_file(self.taken.join(&offer.owner))
    }

    /// A file that does not parse is still being written.
    fn take_file(&self, file: &Path) -> Option<Offer> {
        let offer: Offer = serde_json::from_slice(&fs::read(file).ok()?).ok()?;
        let taken = self.taken.join(&offer.owner);
        (offer.from != self.client && fs::rename(file, taken).is_ok()).then_some(offer)
    }
}
