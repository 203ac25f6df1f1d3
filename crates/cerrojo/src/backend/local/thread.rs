//! A thread of an open store, which has ended when the store is closed.
//!
//! A process may fork right after it has closed a store. A thread that is still there may hold a mutex of SQLite, or, in its
//! very last steps, one of the standard library. The child would wait for that mutex forever.

use std::{
    io,
    panic::AssertUnwindSafe,
    sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel},
    thread::{Builder, JoinHandle},
    time::Duration,
};

use crate::runtime::{mutex::Mutex, process::Process};

/// For how long closing waits for the work of a thread, which a hanging disk can hold up.
const CLOSING_MAX: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(super) struct Thread {
    /// The process that has the thread.
    parent: Process,
    /// Closed by the end of the work.
    works: Mutex<Receiver<()>>,
    /// Only the drop uses it, so the store stays unwind safe.
    handle: AssertUnwindSafe<Option<JoinHandle<()>>>,
    joins_on_drop: bool,
}

impl Thread {
    pub(super) fn spawn(name: &str, work: impl FnOnce() + Send + 'static) -> io::Result<Self> {
        let (working, works) = sync_channel(0);
        let handle = Builder::new().name(name.to_owned()).spawn(move || {
            let _working: SyncSender<()> = working;
            work();
        })?;
        let (parent, works) = (Process::this(), Mutex::new(works));
        Ok(Self { parent, works, handle: AssertUnwindSafe(Some(handle)), joins_on_drop: false })
    }

    /// From now on, a drop waits for the end of the thread. Its work must have been told to end before that.
    pub(super) fn join_on_drop(&mut self) {
        self.joins_on_drop = true;
    }

    fn wait_for_work(&self) -> bool {
        self.works.lock().recv_timeout(CLOSING_MAX) == Err(RecvTimeoutError::Disconnected)
    }
}

impl Drop for Thread {
    fn drop(&mut self) {
        let Some(handle) = self.handle.take() else { return };
        if self.parent.is_forked() {
            // In the child, the handle may have come to name another thread.
            std::mem::forget(handle);
        } else if self.joins_on_drop && self.wait_for_work() {
            // The panic hook has reported a panic already.
            drop(handle.join());
        }
    }
}

#[cfg(test)]
mod tests {
    use std::panic::{RefUnwindSafe, UnwindSafe};

    use crate::backend::local::{Local, LocalLease};

    #[test]
    fn the_store_and_its_leases_are_unwind_safe() {
        fn takes<T: UnwindSafe + RefUnwindSafe>() {}
        takes::<(Local, LocalLease)>();
    }
}
