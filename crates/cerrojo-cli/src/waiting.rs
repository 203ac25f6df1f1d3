//! Waiting for a lock: interruption by signals, and progress on stderr.

use std::{
    convert::Infallible,
    io::{self, IsTerminal},
    time::Duration,
};

use cerrojo::{AnyLocker, Error, HolderInfo, Instant, LockName, Options, clock};
use rustix::{process::Signal, termios};

use crate::{
    acquisition::{Acquisition, Held},
    args::LockArgs,
    names::Names,
    output::{self, Output},
    process_tree,
    signals::{Signals, ends_a_wait},
    stderr,
    terminal::{self, Job},
};

/// A shorter wait is not reported.
const REPORT_DELAY: Duration = Duration::from_millis(200);
const REFRESH: Duration = Duration::from_secs(1);
/// How long a lock with waiters may be free during a normal hand-over.
const HANDOVER: Duration = Duration::from_secs(3);
/// This many consecutive polls must fail before an outage is reported: a server may just be restarting.
const FAILURES: u32 = 3;
/// Back to the margin, and erase to the end of the line.
const ERASE: &str = "\r\x1b[K";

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
            Signal::TSTP if terminal::has_job_control() => terminal::stop(Job::Part),
            _ => {}
        }
    }
}

/// Acquires the locks. While waiting, reports the holder on stderr: every second on a terminal, otherwise once.
pub(crate) async fn acquire(
    store: &AnyLocker,
    request: &Acquisition<'_>,
    output: Output,
) -> cerrojo::Result<Held> {
    with_progress(store, request.names, request.lock_args, output, request.acquire(store)).await
}

/// Awaits a request for these names, and reports on stderr as [`acquire`] does.
pub(crate) async fn with_progress<T>(
    store: &AnyLocker,
    names: &Names,
    lock_args: &LockArgs,
    output: Output,
    request: impl Future<Output = T>,
) -> T {
    let waits = !lock_args.nonblock && !lock_args.quiet;
    let held = tokio::select! {
        biased;
        held = request => held,
        never = display(store, names, output), if waits => match never {},
    };
    if waits && !output.is_json() && io::stderr().is_terminal() {
        // The status line must be erased before the command writes to the terminal.
        let _ = clock::within(REPORT_DELAY, stderr::flushed()).await;
    }
    held
}

async fn display(store: &AnyLocker, names: &Names, output: Output) -> Infallible {
    let (name, names) = (names.first(), names.distinct());
    let poller = HolderPoller { store, names, name, since: Instant::now(), failures: 0 };
    clock::sleep(REPORT_DELAY).await;
    // A status line needs the controlling terminal, to check for the foreground. A keeper has none.
    let is_ours = termios::tcgetpgrp(io::stderr()).is_ok();
    match is_ours && !output.is_json() {
        true => show(poller).await,
        false => report_once(poller, output).await,
    }
}

/// The reason for the wait.
enum Cause {
    Holder(HolderInfo),
    /// The store does not answer.
    Store(Error),
    /// Nobody holds the lock, for longer than it takes to hand it over.
    Unknown,
}

/// Polls the store for the lock's holder.
struct HolderPoller<'a> {
    store: &'a AnyLocker,
    /// In the order in which they are taken.
    names: Vec<&'a LockName>,
    /// The one that is awaited.
    name: &'a LockName,
    since: Instant,
    /// Consecutive failures.
    failures: u32,
}

impl HolderPoller<'_> {
    /// `None`: nothing to report yet. The lock may be granted, or the store back, in a moment.
    async fn next(&mut self) -> Option<Cause> {
        match self.holder().await {
            Err(error) => {
                self.failures += 1;
                (self.failures >= FAILURES).then_some(Cause::Store(error))
            }
            Ok(holder) => {
                self.failures = 0;
                let is_odd = Instant::now().since(self.since) > HANDOVER;
                holder.map(Cause::Holder).or_else(|| is_odd.then_some(Cause::Unknown))
            }
        }
    }

    /// The holder of the first name that this process does not hold yet.
    async fn holder(&mut self) -> cerrojo::Result<Option<HolderInfo>> {
        let us = Options::default().identity;
        let is_us = |holder: &HolderInfo| holder.identity == us;
        for name in &self.names {
            self.name = name;
            if self.names.last() == Some(name) {
                break;
            }
            let holders = self.store.holders(*name).await?;
            if !holders.iter().any(is_us) {
                return Ok(holders.into_iter().next());
            }
        }
        self.store.holder(self.name).await
    }
}

/// Reports each cause once, and stops after naming a holder.
async fn report_once(mut poller: HolderPoller<'_>, output: Output) -> Infallible {
    let (mut has_reported_store, mut has_reported_unknown) = (false, false);
    loop {
        match poller.next().await {
            Some(Cause::Holder(holder)) => {
                output.waiting(poller.name, Some(&holder));
                return std::future::pending().await;
            }
            Some(Cause::Store(error)) if !has_reported_store => {
                output.waiting_for_store(Some(poller.name), &error);
                has_reported_store = true;
            }
            Some(Cause::Unknown) if !has_reported_unknown => {
                output.waiting(poller.name, None);
                has_reported_unknown = true;
            }
            _ => {}
        }
        clock::sleep(REFRESH).await;
    }
}

async fn show(mut poller: HolderPoller<'_>) -> Infallible {
    let mut line = StatusLine { shown: false };
    loop {
        let text = poller.next().await.map(|cause| match cause {
            Cause::Holder(holder) => output::waiting(poller.name, Some(&holder)),
            Cause::Store(error) => output::waiting_for_store(&error),
            Cause::Unknown => output::waiting(poller.name, None),
        });
        if let Some(text) = text {
            let waited = Instant::now().since(poller.since).as_secs();
            line.show(&format!("{text} (waiting for {waited} s)"));
        }
        clock::sleep(REFRESH).await;
    }
}

/// One line of the terminal, rewritten in place and gone at the end.
struct StatusLine {
    shown: bool,
}

impl StatusLine {
    /// Shows nothing while we are in the background.
    fn show(&mut self, text: &str) {
        let foreground = termios::tcgetpgrp(io::stderr());
        if foreground.is_ok_and(|group| Some(group) == process_tree::our_group()) {
            let width = termios::tcgetwinsize(io::stderr()).map_or(0, |size| size.ws_col.into());
            // Some terminals report no width.
            let width = if width == 0 { 80 } else { width };
            // A line that wraps could not be rewritten.
            let text: String = text.chars().take(usize::max(width, 2) - 1).collect();
            stderr::show(&format!("{ERASE}{text}"));
            self.shown = true;
        }
    }
}

impl Drop for StatusLine {
    fn drop(&mut self) {
        if self.shown {
            stderr::put(ERASE);
        }
    }
}

/// The first signal stops a server in order, and the second at once.
#[cfg(feature = "serve")]
pub(crate) async fn stop_in_order<F: Future<Output = ()>>(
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
