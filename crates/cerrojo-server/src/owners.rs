//! The open request of each owner id. A store takes one at a time, so a request replaces the one before it, and gets its wait.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicU8, Ordering},
    },
};

use cerrojo::{Identity, LockName, OwnerId};
use tokio::sync::Notify;

use crate::{
    mutex::Mutex,
    protocol::{Kind, Problem},
    wait::Wait,
};

/// Sorted, so that the first digits of an id find its request.
#[derive(Clone, Debug, Default)]
pub(crate) struct Owners(Arc<Mutex<BTreeMap<u128, Arc<Open>>>>);

#[derive(Debug)]
struct Open {
    name: LockName,
    identity: Arc<Identity>,
    /// A bit for each [`Signal`] that was given.
    signals: AtomicU8,
    signalled: Notify,
    /// What it leaves to the request that replaces it.
    wait: Mutex<Option<Box<Wait>>>,
}

#[derive(Clone, Copy, Debug)]
enum Signal {
    /// To the request: stop waiting.
    Cancelled = 1,
    /// To the request: end, and leave the lease to a newer one.
    Replaced = 2,
    /// From the request: it has a grant or a refusal.
    Answered = 4,
    /// From the request: it has ended, also as a hold.
    Ended = 8,
}

impl Open {
    fn give(&self, signal: Signal) {
        self.signals.fetch_or(signal as u8, Ordering::SeqCst);
        self.signalled.notify_waiters();
    }

    fn has(&self, signal: Signal) -> bool {
        self.signals.load(Ordering::SeqCst) & signal as u8 != 0
    }

    async fn wait_for(&self, signals: &[Signal]) {
        loop {
            // Made before the check, so that no signal is missed.
            let signalled = self.signalled.notified();
            if signals.iter().any(|signal| self.has(*signal)) {
                return;
            }
            signalled.await;
        }
    }
}

/// An open request's right to act for its owner.
#[derive(Debug)]
pub(crate) struct Turn {
    owners: Owners,
    owner: OwnerId,
    open: Arc<Open>,
}

fn key(owner: OwnerId) -> u128 {
    u128::from_be_bytes(*owner.as_bytes())
}

impl Owners {
    /// Ends the owner's earlier request, and waits for that. Also returns its wait, if that goes on.
    pub(crate) async fn turn(
        &self,
        name: &LockName,
        owner: OwnerId,
        identity: Arc<Identity>,
    ) -> Result<(Turn, Option<Box<Wait>>), Problem> {
        let (signals, signalled, wait) = Default::default();
        let open = Arc::new(Open { name: name.clone(), identity, signals, signalled, wait });
        let earlier = self.replace(owner, &open)?;
        let turn = Turn { owners: self.clone(), owner, open };
        let Some(earlier) = earlier else { return Ok((turn, None)) };
        earlier.give(Signal::Replaced);
        earlier.wait_for(&[Signal::Ended]).await;
        Ok((turn, earlier.wait.lock().take()))
    }

    /// Stores tell their waiters apart by the owner id alone.
    fn replace(&self, owner: OwnerId, open: &Arc<Open>) -> Result<Option<Arc<Open>>, Problem> {
        let mut all = self.0.lock();
        if all.get(&key(owner)).is_some_and(|earlier| earlier.name != open.name) {
            let detail =
                "`owner`: it is in use for another lock; make a new id for each acquisition";
            return Err(Problem::new(Kind::Invalid, detail));
        }
        Ok(all.insert(key(owner), Arc::clone(open)))
    }

    pub(crate) fn is_open(&self, name: &LockName, owner: OwnerId) -> bool {
        self.0.lock().get(&key(owner)).is_some_and(|open| open.name == *name)
    }

    /// Ends the owner's wait, and waits for its answer. False: it was not waiting here.
    pub(crate) async fn cancel(&self, name: &LockName, owner: OwnerId) -> bool {
        let open = self.0.lock().get(&key(owner)).cloned();
        let is_waiting = |open: &Arc<Open>| open.name == *name && !open.has(Signal::Answered);
        let Some(open) = open.filter(is_waiting) else { return false };
        open.give(Signal::Cancelled);
        open.wait_for(&[Signal::Answered]).await;
        true
    }

    /// The identity of the request whose owner id begins with these eight digits. Not every store keeps it for a waiter.
    pub(crate) fn identity(&self, name: &LockName, short: &str) -> Option<Identity> {
        let first = u128::from(u32::from_str_radix(short, 16).ok()?) << 96;
        let all = self.0.lock();
        let (_, open) =
            all.range(first..=first | u128::MAX >> 32).find(|(_, it)| it.name == *name)?;
        Some(Identity::clone(&open.identity))
    }
}

impl Turn {
    pub(crate) fn owner(&self) -> OwnerId {
        self.owner
    }

    /// Ready when the wait is cancelled, or the request is replaced.
    pub(crate) fn interrupted(&self) -> impl Future<Output = ()> {
        self.open.wait_for(&[Signal::Cancelled, Signal::Replaced])
    }

    pub(crate) fn is_replaced(&self) -> bool {
        self.open.has(Signal::Replaced)
    }

    pub(crate) async fn replaced(&self) {
        self.open.wait_for(&[Signal::Replaced]).await;
    }

    /// Only for a request that is replaced.
    pub(crate) fn hand_on(self, wait: Box<Wait>) {
        *self.open.wait.lock() = Some(wait);
    }

    pub(crate) fn mark_answered(&self) {
        self.open.give(Signal::Answered);
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        let mut all = self.owners.0.lock();
        if all.get(&key(self.owner)).is_some_and(|open| Arc::ptr_eq(open, &self.open)) {
            all.remove(&key(self.owner));
        }
        drop(all);
        self.mark_answered();
        self.open.give(Signal::Ended);
    }
}
