//! The work under a lock: read both counters, check the lease, and as a writer write each one higher.

use std::{io, time::Duration};

use cerrojo::{AnyGuard, LeaseState};

use crate::{
    storage::{Counter, Link},
    torture::messages::{Setup, UNGUARDED},
};

/// Shorter than most faults, so that a write can outlive its caller.
const LIMIT: Duration = Duration::from_millis(700);

#[derive(Debug)]
pub(super) struct Counters(Link);

/// The counters with the values that were read.
pub(super) type Values = Vec<(Counter, u64)>;

impl Counters {
    pub(super) fn new(setup: &Setup) -> Self {
        Self(Link::new(&setup.client, setup.storage_port, LIMIT))
    }

    /// `None`: the storage refused or did not answer, or the lease is lost.
    pub(super) fn read(&mut self, guard: &AnyGuard) -> Option<Values> {
        let mut read = |counter| {
            let value = done(self.0.read(&counter))?;
            Some((counter, value))
        };
        let values = of(guard).map(&mut read).collect();
        if guard.state() == LeaseState::Lost { None } else { values }
    }

    /// Whether all writes are known to be done. It does not check the lease again. A holder with others beside it has none.
    pub(super) fn write(&mut self, values: &Values) -> bool {
        let mut writes: Vec<_> = values.iter().filter(|(it, _)| !it.is_shared).collect();
        let count = writes.len();
        // Only the first write of a turn can be held back in the network, so the counters take turns at being first.
        writes.sort_by_key(|(counter, read)| counter.token.map_or(1, |_| read % 2 * 2));
        let written = writes.into_iter().map(|(counter, read)| self.0.write_next(counter, *read));
        written.map_while(Result::ok).flatten().count() == count
    }
}

fn done(reply: io::Result<Option<u64>>) -> Option<u64> {
    reply.ok().flatten()
}

/// A restore may give the store a new id. Its tokens then start anew, at a counter of their own.
fn of(guard: &AnyGuard) -> impl Iterator<Item = Counter> {
    let is_shared = !guard.share().is_exclusive();
    let unguarded =
        Counter { name: format!("{UNGUARDED}{}", guard.name()), token: None, is_shared };
    let guarded = guard.as_fenced().map(|guard| Counter {
        name: format!("guarded {} of {:.8}", guard.name(), guard.store_id().to_string()),
        token: Some(guard.token().get()),
        is_shared,
    });
    [unguarded].into_iter().chain(guarded)
}
