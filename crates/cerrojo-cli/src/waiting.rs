//! Waiting for a lock: interruption by signals, and progress on stderr.

mod awaited;
mod progress;

use std::io::{self, IsTerminal};

use cerrojo::{AnyLocker, clock};
use rustix::process::Signal;

use self::awaited::Awaited;
use crate::{
    output::Output,
    request::{Held, LockRequest},
    signals::{Signals, ends_a_wait},
    stderr,
    terminal::{self, Stop},
};

/// The outcome of a wait.
#[derive(Debug)]
pub(crate) enum Waited<T> {
    Ready(T),
    Interrupted(Signal),
}

pub(crate) async fn unless_interrupted<T>(
    signals: &mut Signals,
    work: impl Future<Output = T>,
) -> Waited<T> {
    tokio::select! {
        biased;
        signal = interrupt(signals) => Waited::Interrupted(signal),
        ready = work => Waited::Ready(ready),
    }
}

/// The next signal that ends a wait. A stop is for us alone, since nothing runs yet. May be dropped at any time.
pub(crate) async fn interrupt(signals: &mut Signals) -> Signal {
    loop {
        match signals.next().await {
            signal if ends_a_wait(signal) => return signal,
            Signal::TSTP if terminal::has_job_control() => terminal::stop(Stop::Process),
            _ => {}
        }
    }
}

/// Acquires the locks. While waiting, reports the reason on stderr: every second on a terminal, otherwise at each change.
pub(crate) async fn acquire(
    store: &AnyLocker,
    request: &LockRequest<'_>,
    output: Output,
) -> cerrojo::Result<Held> {
    with_progress(store, request, output, request.acquire(store)).await
}

/// Awaits the answer to this request, and reports on stderr as [`acquire`] does.
pub(crate) async fn with_progress<T>(
    store: &AnyLocker,
    request: &LockRequest<'_>,
    output: Output,
    answer: impl Future<Output = T>,
) -> T {
    let LockRequest { names, share, lock_args, .. } = *request;
    let waits = !lock_args.nonblock && !lock_args.quiet;
    let held = tokio::select! {
        biased;
        held = answer => held,
        never = progress::display(Awaited { store, names, share }, output), if waits => match never {},
    };
    if waits && !output.is_json() && io::stderr().is_terminal() {
        // The status line must be erased before the command writes to the terminal.
        let _ = clock::within(progress::REPORT_DELAY, stderr::flushed()).await;
    }
    held
}

/// The first signal stops a server in order, and the second at once.
#[cfg(feature = "serve")]
pub(crate) async fn serve_until_signal<F: Future<Output = ()>>(
    signals: &mut Signals,
    run_until: impl FnOnce(std::pin::Pin<Box<dyn Future<Output = ()>>>) -> F,
) -> crate::exit::Exit {
    let (stop, stopped) = tokio::sync::oneshot::channel::<()>();
    let second_signal = async {
        interrupt(signals).await;
        drop(stop);
        interrupt(signals).await
    };
    tokio::select! {
        () = run_until(Box::pin(async { drop(stopped.await) })) => crate::exit::Exit::Success,
        signal = second_signal => signal.into(),
    }
}
