//! Deletes the Leases that this client has left free, so that names such as `invoices/42` do not fill the cluster's etcd.
//!
//! A deletion names the version that was left. If anybody has used the lock since, nothing happens. Nothing is retried: a prune
//! finds what is left.

use std::{
    collections::HashMap,
    sync::{Arc, Weak},
    time::Duration,
};

use super::{api::Api, object::Lease};
use crate::{
    clock::{self, Instant},
    net::request::Cause,
    runtime::{mutex::Mutex, on_drop::OnDrop, process::spawn_confined},
    spi::CALL_LIMIT,
};

/// Further free Leases stay.
const REMEMBERED_MAX: usize = 10_000;
/// The least pause between two rounds.
const PAUSE_MIN: Duration = Duration::from_millis(100);

pub(super) struct Sweeper(Arc<Shared>);

struct Shared {
    api: Arc<Api>,
    after: Duration,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// When each Lease is due, by its name.
    free: HashMap<String, (Instant, Arc<Lease>)>,
    has_task: bool,
    /// The Role has no `delete`, which is the user's choice.
    is_refused: bool,
}

impl Sweeper {
    pub(super) fn new(api: Arc<Api>, after: Duration) -> Self {
        Self(Arc::new(Shared { api, after, state: Mutex::default() }))
    }

    /// Takes note of a version that this client has written.
    pub(super) fn note(&self, lease: &Arc<Lease>, is_free: bool) {
        let mut state = self.0.state.lock();
        state.free.remove(lease.name());
        if !is_free || state.is_refused || state.free.len() >= REMEMBERED_MAX {
            return;
        }
        state
            .free
            .insert(lease.name().to_owned(), (Instant::now() + self.0.after, Arc::clone(lease)));
        if !std::mem::replace(&mut state.has_task, true) {
            drop(state);
            let (shared, of_task) = (Arc::downgrade(&self.0), Arc::downgrade(&self.0));
            // If the task's runtime ends, the next write starts another task.
            let ended = OnDrop::new(move || {
                shared.upgrade().iter().for_each(|it| it.state.lock().has_task = false);
            });
            spawn_confined(async move {
                sweep(&of_task).await;
                ended.run_if(false);
            });
        }
    }
}

/// Ends with the store, or when nothing is left. It sends one request at a time.
async fn sweep(shared: &Weak<Shared>) {
    while let Some(shared) = shared.upgrade() {
        let (now, due) = (Instant::now(), shared.take_due());
        for lease in due {
            let deleted = clock::within(CALL_LIMIT, shared.api.delete(&lease)).await;
            if let Ok(Err(error)) = deleted
                && error.cause == Cause::Invalid
            {
                tell!(debug, %error, "free Leases are not deleted");
                *shared.state.lock() = State { is_refused: true, ..State::default() };
                return;
            }
        }
        let Some(next) = shared.next_due() else { return };
        let next = next.max(now + PAUSE_MIN.max(shared.after / 10));
        drop(shared);
        clock::sleep_until(next).await;
    }
}

impl Shared {
    fn take_due(&self) -> Vec<Arc<Lease>> {
        let (now, free) = (Instant::now(), &mut self.state.lock().free);
        free.extract_if(|_, (due, _)| *due <= now).map(|(_, (_, lease))| lease).collect()
    }

    /// With `None` the task has to end.
    fn next_due(&self) -> Option<Instant> {
        let mut state = self.state.lock();
        let next = state.free.values().map(|(due, _)| *due).min();
        state.has_task = next.is_some();
        next
    }
}
