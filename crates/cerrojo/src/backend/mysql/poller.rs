//! One statement that looks for changes of all the locks that a client waits for. The server has no way to announce them.
//!
//! The waiter whose turn is nearest sets the pace, so a long queue of processes costs little more than its first few.

use std::{
    collections::{BTreeSet, HashMap},
    sync::{Arc, Weak},
    time::Duration,
};

use tokio::{
    runtime::{self, Handle},
    sync::{Notify, oneshot},
};

use super::rows::{Rows, Snapshot, Version};
use crate::{
    LockName,
    cas::{Kind, Look, Place},
    clock::{self, Instant},
    runtime::{mutex::Mutex, process::spawn_confined},
};

const PAUSE_MIN: Duration = Duration::from_millis(4);
/// The longest pause at any place in a queue, unless that of the first waiter is longer.
pub(super) const PAUSE_MAX: Duration = Duration::from_secs(1);
/// The most waiters that one statement serves.
const BATCH: usize = 1_000;

/// A task runs only as long as its runtime does, so each runtime has its own.
pub(super) struct Poller {
    rows: Arc<Rows>,
    /// Each belongs to its task, which ends with the last waiter.
    all: Mutex<HashMap<runtime::Id, Weak<Waiters>>>,
}

struct Waiters {
    /// `None`: the task has ended.
    list: Mutex<Option<Vec<Waiter>>>,
    has_new: Notify,
}

struct Waiter {
    name: LockName,
    seen: Version,
    place: Place,
    due: Instant,
    /// Gets a snapshot that was asked for after the waiter came, and has another version.
    changed: oneshot::Sender<Arc<Snapshot>>,
}

impl Poller {
    pub(super) fn new(rows: Arc<Rows>) -> Self {
        Self { rows, all: Mutex::default() }
    }

    /// Waits for another version than `seen`. `None`: a poll has failed.
    pub(super) async fn next(
        &self,
        name: &LockName,
        seen: Version,
        place: Place,
    ) -> Option<Look<Version>> {
        let (changed, snapshot) = oneshot::channel();
        let due = Instant::now() + pause(self.rows.pool.config.poll, place);
        self.add(
            Handle::try_current().ok()?.id(),
            Waiter { name: name.clone(), seen, place, due, changed },
        );
        snapshot.await.ok().map(|snapshot| snapshot.look(name.as_str()))
    }

    fn add(&self, runtime: runtime::Id, waiter: Waiter) {
        let mut all = self.all.lock();
        if let Some(waiters) = all.get(&runtime).and_then(Weak::upgrade)
            && let Some(list) = &mut *waiters.list.lock()
        {
            list.push(waiter);
            return waiters.has_new.notify_one();
        }
        let waiters =
            Arc::new(Waiters { list: Mutex::new(Some(vec![waiter])), has_new: Notify::new() });
        all.retain(|_, waiters| waiters.strong_count() > 0);
        all.insert(runtime, Arc::downgrade(&waiters));
        drop(all);
        spawn_confined(run(waiters, Arc::downgrade(&self.rows)));
    }
}

/// A waiter that has just moved up looks soon, because the queue is moving. Each waiter before it adds the same time again.
fn pause(of_the_first: Duration, place: Place) -> Duration {
    let one = (Instant::now().since(place.since) / 4).clamp(PAUSE_MIN, of_the_first);
    let places = u32::try_from(place.ahead).unwrap_or(u32::MAX).saturating_add(1);
    one.saturating_mul(places).min(PAUSE_MAX.max(of_the_first))
}

async fn run(waiters: Arc<Waiters>, rows: Weak<Rows>) {
    while let Some(due) = waiters.next_due() {
        if Instant::now() < due {
            let _ = clock::until(due, waiters.has_new.notified()).await;
            continue;
        }
        let Some(rows) = rows.upgrade() else { return };
        let mut polled = waiters.list.lock().as_mut().map(std::mem::take).unwrap_or_default();
        while !polled.is_empty() {
            let unchanged = poll(&rows, polled.split_off(polled.len().saturating_sub(BATCH))).await;
            waiters.list.lock().get_or_insert_default().extend(unchanged);
        }
    }
}

impl Waiters {
    /// With `None` the task has to end.
    fn next_due(&self) -> Option<Instant> {
        let mut list = self.list.lock();
        list.as_mut()?.retain(|waiter| !waiter.changed.is_closed());
        list.take_if(|list| list.is_empty());
        list.as_ref()?.iter().map(|waiter| waiter.due).min()
    }
}

/// Tells the waiters whose records have changed, and returns the others. After a failure, each reads its record itself.
async fn poll(rows: &Rows, waiters: Vec<Waiter>) -> Vec<Waiter> {
    let mut seen = HashMap::<&str, BTreeSet<_>>::new();
    for waiter in &waiters {
        let (Version::Row(id) | Version::Missing { store: id, .. }) = waiter.seen;
        seen.entry(waiter.name.as_str()).or_default().insert(id);
    }
    // A text is left out only if all waiters of its name have it.
    let known = Vec::from_iter(seen.values().filter(|ids| ids.len() == 1).flatten().copied());
    let (names, config) = (Vec::from_iter(seen.into_keys()), &rows.pool.config);
    let answer = config.settings.patience().bound(rows.read_own(Kind::Lock, &names, &known)).await;
    let Ok(snapshot) = answer.map(Arc::new) else {
        // The store is in trouble, and must not be asked faster than before.
        clock::sleep(PAUSE_MAX / 4).await;
        return Vec::new();
    };
    let (same, changed): (Vec<_>, Vec<_>) =
        waiters.into_iter().partition(|it| snapshot.has(it.name.as_str(), it.seen));
    changed.into_iter().for_each(|waiter| drop(waiter.changed.send(Arc::clone(&snapshot))));
    same.into_iter()
        .map(|it| Waiter { due: Instant::now() + pause(config.poll, it.place), ..it })
        .collect()
}
