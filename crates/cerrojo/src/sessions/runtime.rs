//! A runtime for a store's sessions that outlives the runtimes of its users.

use std::{fmt, future::Future, sync::Arc, thread};

use tokio::runtime::{Builder, Handle};
use tokio_util::task::TaskTracker;

use crate::{Error, ErrorKind, Result, runtime::process::spawn_confined};

/// A thread with a runtime of its own. Locks on any runtime share its sessions. So the end of one runtime ends no
/// session, and the entries that it leaves are removed.
///
/// It ends when its last clone has gone and all tasks that were [spawned](SessionRuntime::spawn) there are done.
#[derive(Clone)]
pub struct SessionRuntime(Arc<Inner>);

struct Inner {
    runtime: Handle,
    tasks: TaskTracker,
}

impl fmt::Debug for SessionRuntime {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SessionRuntime").field("tasks", &self.0.tasks.len()).finish_non_exhaustive()
    }
}

impl Drop for Inner {
    fn drop(&mut self) {
        self.tasks.close();
    }
}

impl SessionRuntime {
    /// Starts the thread.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Unavailable`] when the system has no thread or no descriptor left.
    pub fn start() -> Result<Self> {
        Self::try_start().map_err(|error| {
            let message = format!("no thread for sessions could be started: {error}");
            Error::new(ErrorKind::Unavailable, message).with_source(error)
        })
    }

    fn try_start() -> std::io::Result<Self> {
        let runtime = Builder::new_current_thread().enable_all().build()?;
        let (handle, tasks) = (runtime.handle().clone(), TaskTracker::new());
        let done = tasks.clone();
        let live = move || runtime.block_on(done.wait());
        thread::Builder::new().name("cerrojo-sessions".to_owned()).spawn(live)?;
        Ok(Self(Arc::new(Inner { runtime: handle, tasks })))
    }

    /// Runs a task to its end, even if the store is dropped.
    pub fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        drop(self.0.tasks.spawn_on(task, &self.0.runtime));
    }

    /// Runs `work` on this runtime and returns its output. Tasks that it spawns run here too.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Unavailable`] when the work has panicked.
    ///
    /// # Cancel safety
    ///
    /// When dropped, the work is done all the same, and its answer is dropped.
    pub async fn run<T: Send + 'static>(
        &self,
        work: impl Future<Output = T> + Send + 'static,
    ) -> Result<T> {
        self.0.tasks.spawn_on(work, &self.0.runtime).await.map_err(|error| {
            Error::new(ErrorKind::Unavailable, "opening a session has failed").with_source(error)
        })
    }
}

/// Spawns on the store's runtime if there is one, otherwise on the current runtime.
pub(super) fn spawn(
    runtime: Option<&SessionRuntime>,
    task: impl Future<Output = ()> + Send + 'static,
) {
    match runtime {
        Some(runtime) => runtime.spawn(task),
        None => drop(spawn_confined(task)),
    }
}
