//! The thread on which a blocking locker runs its async locker.

use std::{
    io,
    sync::mpsc,
    thread::{self, JoinHandle},
    time::Duration,
};

use tokio::{
    runtime::{Builder, Handle},
    sync::oneshot,
};

use crate::{AnyLocker, Deadline, Error, ErrorKind, Options, Result, runtime::process::Process};

/// How long the thread waits at its end for unanswered releases, and for the store to end its sessions.
const CLOSE_LIMIT: Duration = Duration::from_secs(2);

#[derive(Debug)]
pub(super) struct LockerThread {
    runtime: Handle,
    /// The process that has the thread.
    process: Process,
    /// Dropping the sender ends the thread.
    running: Option<(oneshot::Sender<()>, JoinHandle<()>)>,
}

type Opened = Result<(Handle, AnyLocker)>;

impl LockerThread {
    /// Starts the thread, and waits until it has opened the store.
    pub(super) fn start(url: String, options: Options) -> Result<(Self, AnyLocker)> {
        let ((reply, opened), (stop, stopped)) = (mpsc::channel(), oneshot::channel());
        let thread = thread::Builder::new().name("cerrojo-blocking".to_owned());
        let thread =
            thread.spawn(move || serve(&url, options, &reply, stopped)).map_err(not_started)?;
        let (runtime, locker) = opened.recv().map_err(panicked)??;
        Ok((Self { runtime, process: Process::this(), running: Some((stop, thread)) }, locker))
    }

    /// Runs `call` on the thread and waits for it. Unlike `block_on`, this also works inside of another runtime.
    pub(super) fn call<T: Send + 'static>(
        &self,
        call: impl Future<Output = Result<T>> + Send + 'static,
    ) -> Result<T> {
        let (reply, answer) = mpsc::channel();
        drop(self.runtime()?.spawn(async move { drop(reply.send(call.await)) }));
        answer.recv().map_err(panicked)?
    }

    pub(super) fn runtime(&self) -> Result<&Handle> {
        if !self.process.is_forked() {
            return Ok(&self.runtime);
        }
        Err(Error::new(
            ErrorKind::Invalid,
            "this locker belongs to the parent process: connect again after a fork",
        ))
    }
}

impl Drop for LockerThread {
    fn drop(&mut self) {
        let Some((stop, thread)) = self.running.take() else { return };
        if self.process.is_forked() {
            return std::mem::forget((stop, thread));
        }
        drop(stop);
        // The panic hook has reported a panic already.
        drop(thread.join());
    }
}

fn serve(
    url: &str,
    options: Options,
    reply: &mpsc::Sender<Opened>,
    stopped: oneshot::Receiver<()>,
) {
    let runtime = match Builder::new_current_thread().enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => return drop(reply.send(Err(not_started(error)))),
    };
    runtime.block_on(async {
        match crate::connect(url, options).await {
            Err(error) => drop(reply.send(Err(error))),
            Ok(locker) => {
                drop(reply.send(Ok((Handle::current(), locker.clone()))));
                let _ = stopped.await;
                // A lease that is not released in time ends by its TTL.
                drop(locker.close(Deadline::after(CLOSE_LIMIT)).await);
            }
        }
    });
    // A name lookup that hangs must not hold up the caller.
    runtime.shutdown_background();
}

/// Runs borrowed work on a thread of its own, since the caller's thread may belong to another runtime.
pub(super) fn block_on<F: Future<Output: Send> + Send>(work: F) -> Result<F::Output> {
    let run = || {
        let runtime = Builder::new_current_thread().enable_all().build()?;
        let output = runtime.block_on(work);
        runtime.shutdown_background();
        Ok(output)
    };
    thread::scope(|scope| {
        let thread = thread::Builder::new().spawn_scoped(scope, run)?;
        thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
    .map_err(not_started)
}

fn not_started(error: io::Error) -> Error {
    Error::new(ErrorKind::Unavailable, "cannot start a thread for a blocking locker")
        .with_source(error)
}

fn panicked(_: mpsc::RecvError) -> Error {
    Error::new(ErrorKind::Indeterminate, "a call panicked on the thread of a blocking locker")
}
