//! Load: a thread that takes the lock and adds one to the counter, again and again.

use std::{
    io,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    thread::{self, JoinHandle},
    time::Duration,
};

use cerrojo::{AnyGuard, AnyLocker, FencingToken, clock};
use tokio::{runtime::Handle, sync::Notify};

use super::messages::{Setup, Status};
use crate::{stage::PATIENCE, storage::Link};

/// The time between a read and its write, in which a second holder would do harm. Also the time between two turns.
const WORK: Duration = Duration::from_millis(30);

#[derive(Default)]
pub(super) struct Turns {
    shared: Arc<Shared>,
    thread: Option<JoinHandle<()>>,
}

#[derive(Default)]
struct Shared {
    turns: AtomicU64,
    late_writes: AtomicU64,
    end: Notify,
}

impl Turns {
    /// The thread is its own, since the link to the storage blocks.
    pub(super) fn begin(
        &mut self,
        runtime: &Handle,
        locks: &AnyLocker,
        setup: &Setup,
    ) -> io::Result<()> {
        let (runtime, locks, setup) = (runtime.clone(), locks.clone(), setup.clone());
        let shared = Arc::clone(&self.shared);
        let work = move || runtime.block_on(shared.take_turns(&locks, &setup));
        self.thread = Some(thread::Builder::new().name("turns".to_owned()).spawn(work)?);
        Ok(())
    }

    /// A turn that has the lock is finished first.
    pub(super) fn end(&mut self) -> io::Result<()> {
        let Some(thread) = self.thread.take() else { return Ok(()) };
        self.shared.end.notify_one();
        thread.join().map_err(|_| io::Error::other("a turn panicked"))
    }

    pub(super) fn status(&self) -> Status {
        let Shared { turns, late_writes, .. } = &*self.shared;
        let (turns, late_writes) = (turns.load(Relaxed), late_writes.load(Relaxed));
        Status { turns, late_writes, ..Status::default() }
    }
}

impl Shared {
    async fn take_turns(&self, locks: &AnyLocker, setup: &Setup) {
        let mut link = Link::new(&setup.client, setup.storage_port, PATIENCE);
        loop {
            let acquired = tokio::select! {
                biased;
                () = self.end.notified() => return,
                acquired = locks.acquire(setup.lock.as_str()).ttl(setup.ttl()) => acquired,
            };
            // Failures are in the history, and the next turn tries again.
            if let Ok(guard) = acquired {
                self.add_one(&guard, &mut link, setup).await;
                drop(guard.release().await);
            }
            clock::sleep(WORK).await;
        }
    }

    async fn add_one(&self, guard: &AnyGuard, link: &mut Link, setup: &Setup) {
        let (counter, mut is_written) =
            (setup.counter(guard.token().map(FencingToken::get)), false);
        let work = async {
            let Ok(Some(read)) = link.read(&counter) else { return };
            clock::sleep(WORK).await;
            is_written = matches!(link.write_next(&counter, read), Ok(Some(_)));
        };
        let is_late = guard.run(work).await.is_err();
        self.turns.fetch_add(is_written.into(), Relaxed);
        self.late_writes.fetch_add((is_written && is_late).into(), Relaxed);
    }
}
