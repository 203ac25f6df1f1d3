//! The side of a task that waits to join a [series](super::series): what the hold before it hands over, and what becomes of that.

use std::{fmt, sync::Arc};

use tokio::runtime::{self, Handle};

use super::{
    acquisition::{Acquisition, Awaited, Start, Swap},
    hold::{Hold, Origin, start_hold},
    inline_task::InlineTask,
    queue::{PassedLease, QueueSlot, Successor},
    record::Others,
    series::SwapAnswer,
    shared::Shared,
};
use crate::{
    OwnerId, Result,
    runtime::{mutex::Mutex, process::Process},
    spi::Request,
};

/// Where a waiting task finds what the hold before it has handed over.
pub(crate) struct Inbox {
    shared: Arc<Shared>,
    /// It has no owner id yet. A pass needs none, and drawing one is a tenth of its work.
    request: Request,
    runtime: Handle,
    state: Mutex<State>,
}

enum State {
    Empty,
    /// A hold has taken the task out of the queue. The inbox is empty until that hold fills it, and after the task has looked.
    Promised(Option<Handed>),
    /// The task waits no longer.
    Closed,
}

enum Handed {
    Hold(Hold),
    /// The task's acquisition, which goes on when the swap is answered.
    Acquisition(InlineTask<Result<Hold>>),
}

/// How a wait in the locker's queue has ended.
pub(crate) enum Admitted<'a> {
    /// The task may ask the store.
    Slot(QueueSlot),
    /// The hold before it has asked the store for it.
    Asked(Awaited<'a>),
    /// The hold before it has passed it the lease.
    Hold(Hold),
}

impl fmt::Debug for Inbox {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Inbox").field("request", &self.request).finish_non_exhaustive()
    }
}

impl Inbox {
    pub(crate) fn new(
        shared: &Arc<Shared>,
        request: impl Fn(OwnerId) -> Request,
        runtime: Handle,
    ) -> Arc<Self> {
        let request = request(OwnerId::from_bytes([0; 16]));
        let (shared, state) = (Arc::clone(shared), Mutex::new(State::Empty));
        Arc::new(Self { shared, request, runtime, state })
    }

    /// What the task was handed, once its wait in the queue has ended.
    pub(crate) fn take(&self) -> Option<Admitted<'_>> {
        let State::Promised(handed) = &mut *self.state.lock() else { return None };
        handed.take().map(|handed| self.admitted(handed))
    }

    /// Dropping the result gives it up. A lease then goes on to the next task or back to the store, and a request is cancelled.
    fn admitted(&self, handed: Handed) -> Admitted<'_> {
        let (request, releases) = (&self.request, &self.shared.own_releases);
        match handed {
            Handed::Hold(hold) => Admitted::Hold(hold),
            Handed::Acquisition(work) => Admitted::Asked(Awaited::new(
                work,
                request.cancel_handle(),
                request.name(),
                releases,
            )),
        }
    }

    fn fill(&self, handed: Handed) {
        let mut state = self.state.lock();
        if let State::Promised(place) = &mut *state {
            *place = Some(handed);
        } else {
            drop(state);
            drop(self.admitted(handed));
        }
    }
}

impl Successor for Inbox {
    fn terms(&self) -> (&Request, runtime::Id) {
        (&self.request, self.runtime.id())
    }

    fn promise(&self) -> bool {
        let mut state = self.state.lock();
        let is_wanted = matches!(*state, State::Empty) && !self.shared.open.is_closed();
        if is_wanted {
            *state = State::Promised(None);
        }
        is_wanted
    }

    fn is_promised(&self) -> bool {
        matches!(*self.state.lock(), State::Promised(_))
    }

    fn take_lease(&self, PassedLease { lease, series, open }: PassedLease, slot: QueueSlot) {
        let origin = Origin {
            name: self.request.name().clone(),
            ttl: self.request.ttl(),
            slot: Some(slot),
            series,
            open,
            process: Process::this(),
            is_resumed: false,
            others: Others::Ignored,
        };
        self.fill(Handed::Hold(start_hold(&self.shared, self.runtime.id(), lease, origin)));
    }

    fn await_swap(&self, slot: QueueSlot) -> (Request, SwapAnswer) {
        let (shared, mut request) = (Arc::clone(&self.shared), self.request.with_new_owner());
        let series = Some(slot.plan_series(&mut request, self.runtime.id()));
        let (swap, answer) = Swap::new(&shared, &request);
        let (start, slot) = (Start::Swap(Box::new(swap)), Some(slot));
        let acquisition = Acquisition { start, shared, request: request.clone(), slot, series };
        self.fill(Handed::Acquisition(acquisition.begin(self.runtime.clone()).for_another_task()));
        (request, answer)
    }

    fn close(&self) -> bool {
        let before = std::mem::replace(&mut *self.state.lock(), State::Closed);
        let State::Promised(handed) = before else { return false };
        drop(handed.map(|handed| self.admitted(handed)));
        true
    }
}
