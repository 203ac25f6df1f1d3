//! The runtime on which a locker was made. Some stores have their connections there, and these stand still while it is idle.

use std::{
    sync::{Mutex, PoisonError},
    time::Duration,
};

use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;

use crate::{
    Error, Result,
    clock::{self, Instant},
};

/// A runtime that does not start a task within this time counts as idle.
const PROBE_LIMIT: Duration = Duration::from_millis(250);

#[derive(Debug)]
pub(super) struct FirstRuntime {
    handle: Option<Handle>,
    /// The last probe. An idle runtime gets no second one, since they would pile up there.
    probe: Mutex<Option<Probe>>,
}

/// An empty task.
#[derive(Clone, Debug)]
struct Probe {
    sent: Instant,
    /// Cancelled when the task has run, or the runtime has ended.
    answered: CancellationToken,
}

impl FirstRuntime {
    pub(super) fn current() -> Self {
        Self { handle: Handle::try_current().ok(), probe: Mutex::default() }
    }

    /// If the store could not be reached and this runtime is idle, the error says so.
    pub(super) async fn explain<T>(&self, answer: Result<T>) -> Result<T> {
        let error = match answer {
            Err(error) if error.kind().may_pass() => error,
            answer => return answer,
        };
        if !Box::pin(self.is_idle()).await {
            return Err(error);
        }
        let message = format!(
            "{error}; the Tokio runtime that opened this store is idle or blocked, and may have its connections: \
             keep that runtime running, or open the store on the runtime that uses it"
        );
        Err(Error::new(error.kind(), message).telling(error))
    }

    async fn is_idle(&self) -> bool {
        let Some(Probe { sent, answered }) = self.probe() else { return false };
        clock::until(sent + PROBE_LIMIT, answered.cancelled()).await.is_err()
    }

    /// `None` unless the caller is on another runtime.
    fn probe(&self) -> Option<Probe> {
        let here = Handle::try_current().ok()?.id();
        let first = self.handle.as_ref().filter(|first| first.id() != here)?;
        let mut last = self.probe.lock().unwrap_or_else(PoisonError::into_inner);
        if last.as_ref().is_none_or(|probe| probe.answered.is_cancelled()) {
            let answered = CancellationToken::new();
            let answer = answered.clone().drop_guard();
            drop(first.spawn(async move { drop(answer) }));
            *last = Some(Probe { sent: Instant::now(), answered });
        }
        last.clone()
    }
}
