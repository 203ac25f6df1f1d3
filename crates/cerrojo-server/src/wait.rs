//! An owner's wait at this server. It is one request to the store, which a series of short HTTP requests may share.

use std::{
    fmt,
    pin::Pin,
    task::{Context, Poll, ready},
    time::Duration,
};

use cerrojo::{
    AnyLocker, Delegated, Error, Instant, OwnerId, OwnerOrigin, Result,
    Wait::Until,
    spi::{Presence, Request},
};
use futures_util::future::BoxFuture;
use tokio::sync::watch;

use crate::{limits::LockRoom, store::Store};

/// Two requests of one series compute the same deadline within this, unless the client has changed it.
const SAME_DEADLINE: Duration = Duration::from_secs(1);

pub(crate) struct Wait {
    pub(crate) request: Request,
    /// `None` for a request that stays open for the whole wait.
    pub(crate) series: Option<Series>,
    pub(crate) started: Instant,
    /// `None` if the owner's lock is counted already.
    pub(crate) room: Option<LockRoom>,
    pub(crate) locker: AnyLocker,
    /// Reports each newer locker.
    pub(crate) lockers: watch::Receiver<AnyLocker>,
    /// Must be polled to its end.
    pub(crate) answer: Answer,
}

/// The store's answer to a wait.
pub(crate) struct Answer {
    /// The end of the owner's earlier wait, which comes first.
    earlier: Option<BoxFuture<'static, Result<()>>>,
    own: BoxFuture<'static, Result<Delegated>>,
}

impl Future for Answer {
    type Output = Result<Delegated>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        if let Some(earlier) = &mut self.earlier {
            let ended = ready!(earlier.as_mut().poll(context));
            self.earlier = None;
            ended?;
        }
        self.own.as_mut().poll(context)
    }
}

/// What the requests of a series share.
#[derive(Clone, Debug)]
pub(crate) struct Series {
    pub(crate) presence: Presence,
    /// Only a request that follows an answer of this wait can know it.
    id: OwnerId,
}

impl Series {
    pub(crate) fn new() -> Self {
        Self { presence: Presence::default(), id: OwnerId::random() }
    }

    /// The field `resume`.
    pub(crate) fn id(&self) -> String {
        self.id.to_hex()
    }
}

impl Wait {
    /// The `earlier` wait of the same owner ends first, and leaves its place in the queue to this one.
    pub(crate) fn new(
        store: &Store,
        (request, origin): (Request, OwnerOrigin),
        series: Option<Series>,
        earlier: Option<Box<Self>>,
    ) -> Box<Self> {
        let request = match &series {
            Some(series) => request.with_presence(series.presence.clone()),
            None => request,
        };
        let lockers = store.lockers();
        let locker = lockers.borrow().clone();
        let (asking, asked) = (locker.clone(), request.clone());
        let own = Box::pin(async move { asking.acquire_for(asked, origin).await });
        // One that has not asked the store yet is dropped, so that quick retries build no chain.
        let earlier = earlier
            .map(|mut it| it.answer.earlier.take().unwrap_or_else(|| Box::pin(it.step_aside())));
        let (started, answer) = (Instant::now(), Answer { earlier, own });
        Box::new(Self { request, series, started, room: None, locker, lockers, answer })
    }

    /// Keeps a refusal that no request has heard, for the owner's next one.
    pub(crate) fn keep(&mut self, refusal: Error) {
        self.answer.own = Box::pin(std::future::ready(Err(refusal)));
    }

    /// Whether the next request of a series can go on with this wait, and need not ask the store anew.
    ///
    /// A request in between may have gone to another server, which then has the place and hears the store's news. `resume`
    /// proves that none has. A call that is under way takes the place back by itself.
    ///
    /// No other deadline starts that call again: the copy of a late request has that request's `wait`, and so a later one.
    pub(crate) fn goes_on_for(&self, next: &Request, resume: Option<&str>) -> bool {
        let Some(series) = &self.series else { return false };
        let is_queued = series.presence.is_queued();
        let has_deadlines = matches!((self.request.wait(), next.wait()), (Until(_), Until(_)));
        let has_place = resume.is_some_and(|id| id == series.id()) || !is_queued;
        (self.ends_with(next) || has_deadlines && !is_queued)
            && has_place
            && !self.request.is_cancelled()
            && (self.request.ttl(), self.request.share()) == (next.ttl(), next.share())
    }

    pub(crate) fn ends_with(&self, next: &Request) -> bool {
        match (*self.request.wait(), *next.wait()) {
            (Until(one), Until(other)) => {
                let (one, other) = (one.instant(), other.instant());
                one.max(other).since(one.min(other)) < SAME_DEADLINE
            }
            (one, other) => one == other,
        }
    }

    /// Whether this wait's time is over, and a request that has gone on with it has more.
    pub(crate) fn has_ended_before(&self, next: &Request) -> bool {
        let (Until(own), Until(other)) = (self.request.wait(), next.wait()) else { return false };
        own.has_passed() && other.instant().since(own.instant()) >= SAME_DEADLINE
    }

    /// A grant is left in the store, where the next wait finds it. An error: an operator has removed the waiter.
    async fn step_aside(self: Box<Self>) -> Result<()> {
        self.request.cancel_handle().cancel_keeping_place();
        match self.answer.await {
            Ok(lease) => settle(lease).await,
            Err(error) if error.is_waiter_removed() => return Err(error),
            Err(_) => {}
        }
        Ok(())
    }
}

impl fmt::Debug for Wait {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Wait").field("request", &self.request).finish_non_exhaustive()
    }
}

/// Leaves a lease to the store alone.
pub(crate) async fn settle(lease: Delegated) {
    if lease.is_in_session()
        && let Err(error) = lease.detach().await
    {
        tracing::debug!(%error, "a lease was not detached, and ends with its TTL");
    }
}
