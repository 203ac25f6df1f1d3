//! A request that was admitted. It counts as open while a clone of it lives.

use std::{ops::Deref, sync::Arc};

use axum::{extract::FromRequestParts, http::request::Parts};
use cerrojo::{Instant, LockName, OwnerId};
use tokio_util::sync::CancellationToken;

use super::report::Report;
use crate::{
    access::{Client, Credentials, Right},
    limits::{Counted, LockRoom, Usage},
    peer::OpenRequest,
    protocol::{Kind, Problem, values},
    state::State,
};

#[derive(Clone, Debug)]
pub(super) struct Caller(Arc<Admitted>);

#[derive(Debug)]
pub(super) struct Admitted {
    pub(super) state: Arc<State>,
    pub(super) client: Arc<Client>,
    pub(super) credentials: Credentials,
    pub(super) address: Arc<str>,
    pub(super) usage: Arc<Usage>,
    pub(super) report: Arc<Report>,
    /// Whether its connection may stay open for long.
    pub(super) may_last: bool,
    pub(super) _counted: (OpenRequest, Counted),
}

impl Caller {
    /// The name of a lock on which the client has this right.
    pub(super) fn lock(&self, right: Right, text: &str) -> Result<LockName, Problem> {
        let name = values::name("name", text)?;
        self.report.set_lock(&name);
        self.client.check(right, &name)?;
        Ok(name)
    }

    /// Refuses a request for something new that would use a reserve.
    pub(super) fn check_room(&self, is_waiting: bool) -> Result<(), Problem> {
        let limiter = &self.state.limiter;
        if self.lasts(is_waiting) && (!self.may_last || limiter.do_requests_use_reserve()) {
            return Err(limiter.too_few_connections().into());
        }
        Ok(limiter.check_requests()?)
    }

    /// Refuses a wait or hold that would use the last half of the reserved connections. A holder can still renew.
    pub(super) fn check_room_to_go_on(&self, is_waiting: bool) -> Result<(), Problem> {
        let limiter = &self.state.limiter;
        match self.lasts(is_waiting) && !self.may_last && limiter.is_half_of_reserve_used() {
            true => Err(limiter.too_few_connections().into()),
            false => Ok(()),
        }
    }

    fn lasts(&self, is_waiting: bool) -> bool {
        is_waiting || self.report.is_hold()
    }

    /// Runs the work to its end, even if the client goes: a change in the store may need several steps.
    pub(super) async fn finish<T, F>(&self, work: impl FnOnce(Self) -> F) -> Result<T, Problem>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, Problem>> + Send + 'static,
    {
        self.state.tasks.spawn(work(self.clone())).await.unwrap_or_else(|_| Err(failed()))
    }

    /// Counts a lock as this client's until `ends_at`. See [`Grants::note`](crate::grants::Grants::note).
    pub(super) fn note(
        &self,
        lease: (&LockName, OwnerId),
        ends_at: Instant,
        room: Option<LockRoom>,
    ) -> CancellationToken {
        let room = || room.or_else(|| self.state.limiter.lock(&self.usage).ok());
        self.state.grants.note(lease, ends_at, room)
    }
}

/// For a task that ended without a result.
pub(super) fn failed() -> Problem {
    Problem::new(Kind::Indeterminate, "the server failed during the request")
}

impl From<Admitted> for Caller {
    fn from(admitted: Admitted) -> Self {
        Self(Arc::new(admitted))
    }
}

impl Deref for Caller {
    type Target = Admitted;

    fn deref(&self) -> &Admitted {
        &self.0
    }
}

impl<S: Sync> FromRequestParts<S> for Caller {
    type Rejection = Problem;

    async fn from_request_parts(head: &mut Parts, _: &S) -> Result<Self, Problem> {
        head.extensions.remove::<Option<Self>>().flatten().ok_or_else(failed)
    }
}
