//! Leases whose keepers end with their runtime, as when `main` returns while a guard lives, or has just been dropped: they are given back by a
//! thread with a runtime and connections of its own, for which the end of the program waits a little.

use std::{
    sync::{Arc, Mutex, PoisonError, mpsc},
    thread,
    time::Duration,
};

use tokio::{
    runtime::{self, Handle},
    sync::mpsc::{UnboundedReceiver, UnboundedSender, error::SendError, unbounded_channel},
};

use super::{Shared, held::Held};
use crate::{
    LockName, OwnerId, Result,
    clock::{self, Elapsed, Instant},
    spi::{Backend, Request},
};

/// For how long the end of a runtime may be held up, by all its leases together.
pub(super) const LIMIT: Duration = Duration::from_secs(2);

/// How many runtimes that have ended are remembered.
const ENDINGS_MAX: usize = 64;

/// To give a lease back, until it is done. Where the runtime ends before, a thread does it.
pub(super) struct Duty<B: Backend>(Option<Owed<B>>);

enum Owed<B: Backend> {
    /// What an owner may have got.
    Asked(Arc<Shared<B>>, Left),
    /// A lease that was granted.
    Held(Arc<Held<B>>),
}

/// What an owner may have at the store.
#[derive(Clone, Debug)]
struct Left {
    name: LockName,
    owner: OwnerId,
    /// Not only asked for.
    is_granted: bool,
}

impl<B: Backend> Duty<B> {
    /// Of somebody who asks for a lease.
    pub(super) fn asks(shared: &Arc<Shared<B>>, request: &Request) -> Self {
        let (name, owner) = (request.name().clone(), request.owner());
        Self(Some(Owed::Asked(Arc::clone(shared), Left { name, owner, is_granted: false })))
    }

    /// Of whoever acts on a lease.
    pub(super) fn of(held: &Arc<Held<B>>) -> Self {
        Self(Some(Owed::Held(Arc::clone(held))))
    }

    /// Nothing is to be given back any more.
    pub(super) fn is_done(&mut self) {
        self.0 = None;
    }
}

/// Work runs to its end, unless its runtime does not.
impl<B: Backend> Drop for Duty<B> {
    fn drop(&mut self) {
        match self.0.take() {
            None => {}
            Some(Owed::Asked(shared, left)) => {
                // A runtime that ends drops its tasks as if they ran.
                let runtime = Handle::try_current().ok().map(|runtime| runtime.id());
                shared.rescue.give_back(&shared, runtime, left);
            }
            // Nobody gives back what the guard sees to, what is lost, or is to stand.
            Some(Owed::Held(held)) => {
                let is_ours = held.is_left_to_keeper();
                if is_ours && !held.is_lost() && !held.published.stands() {
                    let (name, owner) = (held.name().clone(), held.published.owner);
                    let left = Left { name, owner, is_granted: true };
                    held.shared.rescue.give_back(&held.shared, Some(held.runtime), left);
                }
            }
        }
    }
}

/// Gives back what runtimes have left.
#[derive(Debug)]
pub(crate) struct Rescue {
    /// Its leases are not those of a process that was forked from it, whose memory has them too.
    pub(super) process: u32,
    /// Of the runtimes that ended last.
    last: Mutex<Vec<Ending>>,
}

/// A runtime that has ended.
#[derive(Debug)]
struct Ending {
    runtime: Option<runtime::Id>,
    /// For how long its leases may still hold up whoever ends it.
    patience: Duration,
    /// To the thread that gives back, as long as it runs.
    orders: UnboundedSender<Order>,
}

#[derive(Debug)]
struct Order {
    left: Left,
    /// Dropped when there is no more to wait for.
    done: mpsc::SyncSender<()>,
}

impl Default for Rescue {
    fn default() -> Self {
        Self { process: std::process::id(), last: Mutex::default() }
    }
}

impl Rescue {
    /// Waits for it, as long as there is patience. After that the thread goes on alone, while the process lives.
    fn give_back<B: Backend>(
        &self,
        shared: &Arc<Shared<B>>,
        runtime: Option<runtime::Id>,
        left: Left,
    ) {
        if std::process::id() != self.process {
            return;
        }
        // Locked while it waits: what threads wait side by side counts once.
        let mut last = self.last.lock().unwrap_or_else(PoisonError::into_inner);
        let mut ending = match last.iter().position(|ending| ending.runtime == runtime) {
            Some(known) => last.remove(known),
            None => Ending { runtime, patience: LIMIT, orders: start(shared) },
        };
        let (done, is_done) = mpsc::sync_channel(0);
        if let Err(SendError(order)) = ending.orders.send(Order { left, done }) {
            ending.orders = start(shared);
            // Where there is no thread, the TTL ends it.
            drop(ending.orders.send(order));
        }
        let asked_at = Instant::now();
        // Whether it worked changes nothing here: else the TTL ends it.
        let _ = is_done.recv_timeout(ending.patience);
        ending.patience = ending.patience.saturating_sub(Instant::now().since(asked_at));
        last.truncate(ENDINGS_MAX - 1);
        last.insert(0, ending);
    }
}

/// Starts the thread. It ends when it has had nothing to do for a while.
fn start<B: Backend>(shared: &Arc<Shared<B>>) -> UnboundedSender<Order> {
    let (orders, told) = unbounded_channel();
    let shared = Arc::clone(shared);
    let work = move || {
        let runtime = runtime::Builder::new_current_thread().enable_all().build();
        let Ok(runtime) = runtime else { return };
        runtime.block_on(obey(&shared.backend, told));
        runtime.shutdown_background();
    };
    drop(thread::Builder::new().name("cerrojo-shutdown".to_owned()).spawn(work));
    orders
}

async fn obey<B: Backend>(backend: &B, mut told: UnboundedReceiver<Order>) {
    let backend = match clock::within(LIMIT, backend.anew()).await {
        Ok(Ok(Some(backend))) => backend,
        outcome => {
            tell!(debug, ?outcome, "what the end of a runtime has left ends by its TTL");
            return;
        }
    };
    while let Some(Order { left, done }) = next(&mut told).await {
        let given_back = left.give_back(&backend).await;
        tell!(debug, lock = %left.name, ?given_back, "given back after the end of its runtime");
        drop(done);
        if given_back.is_err() {
            return;
        }
    }
}

async fn next(told: &mut UnboundedReceiver<Order>) -> Option<Order> {
    if let Ok(order) = clock::within(LIMIT, told.recv()).await {
        return order;
    }
    // From here on another thread is started. What came until then is still done.
    told.close();
    told.recv().await
}

impl Left {
    /// An error: the store does not answer.
    async fn give_back<B: Backend>(&self, backend: &B) -> Result<Result<()>, Elapsed> {
        let given_back = async {
            match self.is_granted {
                true => backend.release(&self.name, self.owner).await,
                false => backend.give_back(&self.name, self.owner).await,
            }
        };
        clock::within(LIMIT, given_back).await
    }
}
