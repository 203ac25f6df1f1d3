//! One case, and how it is run.

use std::{future::Future, pin::Pin, sync::mpsc, time::Duration};

use tokio::runtime::{Builder, Runtime};

use super::{
    checks::{Failure, Verdict},
    child,
    harness::{Capabilities, Capability, Harness},
    site::Site,
};

/// The longest that a case may take, whatever is broken.
const CASE_LIMIT: Duration = Duration::from_secs(120);
/// The longest that a case's runtime may take to end.
const SHUTDOWN_LIMIT: Duration = Duration::from_secs(2);

/// The runtime of a case.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Flavor {
    /// A multi-thread runtime of two workers.
    Threads,
    /// A current-thread runtime.
    OneThread,
}

type Run<H> = fn(Site<H>) -> Pin<Box<dyn Future<Output = Verdict>>>;

/// One promise and how to see that it is kept.
pub(crate) struct Case<H: Harness> {
    pub(crate) name: String,
    needs: &'static [Capability],
    run: Run<H>,
    flavor: Flavor,
    isolated: bool,
}

impl<H: Harness> Clone for Case<H> {
    fn clone(&self) -> Self {
        Self { name: self.name.clone(), ..*self }
    }
}

impl<H: Harness> Case<H> {
    pub(crate) fn new(name: &str, needs: &'static [Capability], run: Run<H>) -> Self {
        let flavor = Flavor::Threads;
        Self { name: name.to_owned(), needs, run, flavor, isolated: false }
    }

    /// Returns this case, and a copy that runs on a current-thread runtime.
    pub(crate) fn on_both_runtimes(self) -> [Self; 2] {
        let name = format!("{}_on_one_thread", self.name);
        [self.clone(), Self { name, flavor: Flavor::OneThread, ..self }]
    }

    /// Makes the case run in a process of its own, so that it can count its file descriptors.
    pub(crate) fn isolated(self) -> Self {
        Self { isolated: true, ..self }
    }

    pub(super) fn missing_capability(&self, can: &Capabilities) -> Option<Capability> {
        self.needs.iter().copied().find(|need| !can.has(*need))
    }

    /// Runs the case in this process.
    pub(crate) fn run_here(&self, harness: H) -> Verdict {
        let runtime = self.runtime()?;
        let verdict = runtime.block_on(async { (self.run)(Site::new(harness).await?).await });
        runtime.shutdown_timeout(SHUTDOWN_LIMIT);
        verdict
    }

    fn runtime(&self) -> std::io::Result<Runtime> {
        match self.flavor {
            Flavor::Threads => Builder::new_multi_thread().worker_threads(2).enable_all().build(),
            Flavor::OneThread => Builder::new_current_thread().enable_all().build(),
        }
    }

    pub(super) fn run(self, harness: H) -> Verdict {
        if self.isolated {
            child::run_case(&harness, &self.name, CASE_LIMIT)
        } else {
            supervised(move || self.run_here(harness))
        }
    }
}

/// Runs a case on a thread of its own, and fails it after [`CASE_LIMIT`].
fn supervised(run: impl FnOnce() -> Verdict + Send + 'static) -> Verdict {
    let (done, verdict) = mpsc::channel();
    let thread = std::thread::Builder::new().spawn(move || drop(done.send(run())))?;
    match verdict.recv_timeout(CASE_LIMIT) {
        Ok(verdict) => verdict,
        Err(mpsc::RecvTimeoutError::Timeout) => {
            Err(Failure::new(format!("did not end within {CASE_LIMIT:?}")))
        }
        // The message of the panic is on standard error already.
        Err(mpsc::RecvTimeoutError::Disconnected) => {
            drop(thread.join());
            Err(Failure::new("panicked"))
        }
    }
}
