//! `POST /v1/acquire`, and the acquisition that it shares with `hold` and `once`.
//!
//! An acquisition calls `acquire_for`. Unlike `acquire`, that has the client's identity, gets its own place in the store's queue,
//! and starts no renewals. So the store orders the waiters of all servers and all direct clients.
//!
//! The server releases by itself only if it has made the owner id. A client that names its owner may send one request to two
//! servers. The late request then finds the same grant, and sees that its client has gone, while the client relies on the lock.
//!
//! In a series of short requests, the wait calls the store only after a new request of its client (`spi::Presence`). When the
//! store wants a heartbeat, or has handed the lock over, the server answers 202. So a frozen client is never granted a full TTL.
//! A closed request keeps its place like an answered one: a frozen server that wakes finds many, whose clients wait elsewhere.

use std::{sync::Arc, time::Duration};

use axum::{
    http::StatusCode,
    response::{IntoResponse, Response},
};
use cerrojo::{
    AnyLocker, Delegated, Error, ErrorKind, HolderInfo, Identity, Instant, LockName, OwnerId,
    OwnerOrigin, Share, clock, spi::Request,
};
use tokio::sync::{oneshot, watch};

use super::{
    caller::{Caller, failed},
    json::{Json, Later},
    lease,
};
use crate::{
    access::Right,
    events::Change,
    grants::KeptLease,
    limits::{Counted, LockRoom},
    owners::{Claim, Series, Wait, settle},
    protocol::{
        Kind, Problem,
        answers::{Grant, NotYet, Terms},
        requests::AcquireRequest,
        values,
    },
    state::State,
    store::retired,
};

/// How long a lease stays in a session of this server. On etcd and ZooKeeper, a lock that is released sooner saves three writes.
const IN_SESSION_MAX: Duration = Duration::from_millis(100);
/// How long a wait stays here for the next request of its series. Then the store keeps the place for a little longer.
const LINGER: Duration = Duration::from_secs(1);

/// Acquire a lock
///
/// With `answer_within`, a wait is a series of short requests. Without it, the request stays open while it waits, and a client that
/// closes it leaves the queue.
#[cfg_attr(test, utoipa::path(post, path = "/v1/acquire", request_body = AcquireRequest,
    responses((status = 200, description = "The lock is granted.", body = Grant),
        (status = 202, description = "Not yet: repeat the request at once.", body = crate::protocol::answers::NotYet))))]
pub(super) async fn acquire(
    caller: Caller,
    Json(fields): Json<AcquireRequest>,
) -> Result<Later, Problem> {
    let acquisition = Acquisition::new(caller.clone(), fields).await?;
    let received = caller.report.received;
    let grant = move |name: &LockName, terms: Terms| Grant::new(name, &terms, received);
    let answered =
        acquisition.start(move |acquired, answer| hand_out(caller, acquired, answer, grant));
    Ok(Later::new(async { answered.await.map(Json) }))
}

/// Answers with what `describe` makes of the lease, which its client renews from then on.
pub(super) async fn hand_out<T>(
    caller: Caller,
    Acquired { name, origin, terms, lease, claim, lockers }: Acquired,
    answer: Answer<T>,
    describe: impl FnOnce(&LockName, Terms) -> T,
) {
    let (state, is_in_session) = (Arc::clone(&caller.state), lease.is_in_session());
    let unkept = state.grants.put_lease(&name, KeptLease { lease, lockers });
    drop(claim);
    let is_gone = answer.send(Ok(describe(&name, terms))).is_err();
    // The request is answered, so the work below must not count as an open request.
    drop(caller);
    if is_gone && origin == OwnerOrigin::New {
        // Nobody knows the owner id. If this fails, the TTL frees the lock.
        drop(lease::end(&state, (&name, terms.owner), None).await);
    } else if let Some(kept) = unkept {
        settle(kept.lease).await;
    } else if is_in_session {
        settle_later(&state, &name, terms.owner).await;
    }
}

async fn settle_later(state: &State, name: &LockName, owner: OwnerId) {
    state.stopping.run_until_cancelled(clock::sleep(IN_SESSION_MAX)).await;
    if let Some(kept) = state.grants.take_lease(name, owner) {
        settle(kept.lease).await;
    }
}

pub(super) type Answer<T> = oneshot::Sender<Result<T, NoGrant>>;

pub(super) enum NoGrant {
    Refused(Problem),
    NotYet(NotYet),
}

/// A request that is checked, and has room under the limits.
pub(super) struct Acquisition {
    caller: Caller,
    request: Request,
    origin: OwnerOrigin,
    /// `None` for a request that stays open for the whole wait.
    short: Option<Short>,
    /// `None` for a retry, whose lock is counted already.
    room: Option<LockRoom>,
    _waiting: Option<Counted>,
}

/// One request of a series.
struct Short {
    answer_by: Instant,
    resume: Option<String>,
}

pub(super) struct Acquired {
    pub(super) name: LockName,
    pub(super) origin: OwnerOrigin,
    pub(super) terms: Terms,
    pub(super) lease: Delegated,
    pub(super) claim: Claim,
    /// Reports each locker that is newer than the lease's.
    pub(super) lockers: watch::Receiver<AnyLocker>,
}

/// Why a request no longer attends to its wait.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Interruption {
    /// The client has closed the request, or has to send the next one.
    ClientAway,
    Cancelled,
    Replaced,
    Stopping,
    /// The wait's connection to the store was replaced, and no longer works.
    Retired,
}

impl From<Problem> for NoGrant {
    fn from(problem: Problem) -> Self {
        Self::Refused(problem)
    }
}

impl IntoResponse for NoGrant {
    fn into_response(self) -> Response {
        match self {
            Self::Refused(problem) => problem.into_response(),
            Self::NotYet(not_yet) => (StatusCode::ACCEPTED, Json(not_yet)).into_response(),
        }
    }
}

impl Acquisition {
    pub(super) async fn new(caller: Caller, mut fields: AcquireRequest) -> Result<Self, Problem> {
        let short = short_of(&caller, &mut fields)?;
        let (request, origin) = request_of(&caller, fields)?;
        Ok(Self { short, ..Self::of(caller, request, origin).await? })
    }

    /// An acquisition that stays open for its whole wait.
    pub(super) async fn of(
        caller: Caller,
        request: Request,
        origin: OwnerOrigin,
    ) -> Result<Self, Problem> {
        let (state, name, owner) = (&caller.state, request.name(), request.owner());
        let replaces = state.owners.is_open(name, owner);
        let is_granted = state.grants.has(name, owner);
        let is_known = replaces || is_granted;
        match is_known {
            true => caller.check_room_to_go_on(request.is_waiting() && !is_granted)?,
            false => caller.check_room(request.is_waiting())?,
        }
        let waiting = match request.is_waiting() {
            true if replaces => caller.usage.replacing_wait(),
            true => Some(state.limiter.wait(&caller.usage)?),
            false => None,
        };
        let room = if is_known { None } else { Some(room(&caller).await?) };
        Ok(Self { caller, request, origin, short: None, room, _waiting: waiting })
    }

    /// Acquires in a task, which runs to its end. `granted` gets the lease, and sends the answer. Dropping the returned future
    /// means that the client has gone.
    pub(super) fn start<T: Send + 'static, F: Future<Output = ()> + Send>(
        self,
        granted: impl FnOnce(Acquired, Answer<T>) -> F + Send + 'static,
    ) -> impl Future<Output = Result<T, NoGrant>> {
        let (mut answer, answered) = oneshot::channel();
        let (tasks, mut this) = (self.caller.state.tasks.clone(), Box::new(self));
        tasks.spawn(async move {
            let acquired = this.obtain(&mut answer).await;
            drop(this);
            match acquired {
                Ok(acquired) => Box::pin(granted(*acquired, answer)).await,
                Err(no_grant) => drop(answer.send(Err(no_grant))),
            }
        });
        async { answered.await.unwrap_or_else(|_| Err(failed().into())) }
    }

    async fn obtain<T>(&mut self, answer: &mut Answer<T>) -> Result<Box<Acquired>, NoGrant> {
        let (caller, name) = (self.caller.clone(), self.request.name().clone());
        let (state, owner) = (&caller.state, self.request.owner());
        let (claim, mut wait) = Box::pin(self.begin()).await?;
        let expectation = state.events.expect(&name, owner.short(), Change::Granted);
        let lease = match self.attend(&mut wait, &claim, answer).await {
            Ok(Err(error)) if is_taken(&error) && wait.has_ended_before(&self.request) => {
                let name = name.to_string();
                return Err(NoGrant::NotYet(NotYet { name, queued: false, resume: None }));
            }
            Ok(answer) => answer.map_err(|error| self.refusal(error))?,
            Err(Interruption::Replaced) => {
                let no_grant = self.replaced(&wait);
                drop(expectation);
                claim.hand_on(wait);
                return Err(no_grant);
            }
            Err(interruption) => Box::pin(self.end(&mut wait, interruption)).await?,
        };
        let Wait { started, room, lockers, .. } = *wait;
        let terms = Terms {
            owner: lease.owner(),
            share: lease.share(),
            token: lease.token(),
            store_id: lease.store_id(),
            version: lease.version(),
            ttl: lease.ttl(),
            valid_until: lease.valid_until(),
        };
        caller.report.set_holder(terms.owner.short(), terms.token);
        // An earlier lease of this owner may have been broken.
        state.grants.remove(&name, |known| known == terms.owner);
        if terms.share.is_exclusive() {
            state.grants.forget_others((&name, terms.owner), started);
        }
        caller.note((&name, terms.owner), terms.valid_until, room);
        expectation.done(|| self.holder(&terms));
        if terms.share != self.request.share() {
            Box::pin(settle(lease)).await;
            return Err(self.other_share(terms.share).into());
        }
        Ok(Box::new(Acquired { name, origin: self.origin, terms, lease, claim, lockers }))
    }

    /// Replaces the owner's earlier request, and goes on with its wait if that is possible.
    async fn begin(&mut self) -> Result<(Claim, Box<Wait>), Problem> {
        let (caller, name) = (self.caller.clone(), self.request.name());
        let (state, owner) = (&caller.state, self.request.owner());
        if state.grants.has(name, owner) {
            self.check_share().await?;
        }
        let (claim, mut earlier) =
            state.owners.claim(name, owner, self.request.identity().clone()).await?;
        let mut room = self.room.take().or_else(|| earlier.as_mut()?.room.take());
        if room.is_none() && earlier.is_none() && !state.grants.has(name, owner) {
            // The replaced request has just ended, and has given back its room under the limits.
            room = Some(state.limiter.lock(&caller.usage)?);
        }
        if let Some(kept) = state.grants.take_lease(name, owner) {
            settle(kept.lease).await;
        }
        let goes_on = |wait: &mut Box<Wait>| {
            let short = self.short.as_ref();
            short.is_some_and(|short| wait.goes_on_for(&self.request, short.resume.as_deref()))
        };
        let mut wait = earlier.take_if(goes_on).unwrap_or_else(|| {
            let series = self.short.is_some().then(Series::new);
            Wait::new(&state.store, (self.request.clone(), self.origin), series, earlier)
        });
        wait.room = room;
        Ok((claim, wait))
    }

    /// Waits for the store's answer. A short request may be answered before, and its wait then lingers for the next one.
    async fn attend<T>(
        &self,
        wait: &mut Wait,
        claim: &Claim,
        answer: &mut Answer<T>,
    ) -> Result<cerrojo::Result<Delegated>, Interruption> {
        match self.short.as_ref().zip(wait.series.clone()) {
            None => self.watch(wait, claim, answer.closed()).await,
            Some(short) => Box::pin(self.attend_briefly((wait, claim), short, answer)).await,
        }
    }

    async fn attend_briefly<T>(
        &self,
        (wait, claim): (&mut Wait, &Claim),
        (short, series): (&Short, Series),
        answer: &mut Answer<T>,
    ) -> Result<cerrojo::Result<Delegated>, Interruption> {
        series.presence.arrive();
        // A wait with another deadline serves only for the call that is under way. The next request starts its own, in the same place.
        let answer_by =
            if wait.ends_with(&self.request) { short.answer_by } else { Instant::now() };
        let due = async {
            let _ = clock::until(answer_by, series.presence.wanted()).await;
            // A call that is under way may bring the grant, which only an open request hears.
            let latest = self.caller.report.received + values::SILENCE_MAX;
            let _ = clock::until(latest, series.presence.queued()).await;
        };
        let away = async {
            tokio::select! {
                () = answer.closed() => {}
                () = due => {}
            }
        };
        match self.watch(wait, claim, away).await {
            Err(Interruption::ClientAway) => series.presence.leave(),
            end => return end,
        }
        let (closed, _) = oneshot::channel();
        let not_yet = self.not_yet(&series, Some(series.id()));
        drop(std::mem::replace(answer, closed).send(Err(not_yet)));
        match self.watch(wait, claim, clock::sleep(LINGER)).await {
            // Only this wait knows of the removal, so it keeps the error for the client's next request.
            Ok(Err(removal)) if removal.is_waiter_removed() => {
                wait.keep(removal);
                let _ = clock::within(LINGER, claim.interrupted()).await;
                Err(interruption_of(claim))
            }
            end => end,
        }
    }

    async fn watch(
        &self,
        wait: &mut Wait,
        claim: &Claim,
        away: impl Future<Output = ()>,
    ) -> Result<cerrojo::Result<Delegated>, Interruption> {
        Err(tokio::select! {
            biased;
            answer = &mut wait.answer => return Ok(answer),
            () = claim.interrupted() => interruption_of(claim),
            () = self.caller.state.stopping.cancelled() => Interruption::Stopping,
            () = retired(wait.lockers.clone(), &wait.locker) => Interruption::Retired,
            () = away => Interruption::ClientAway,
        })
    }

    /// Ends the wait, which may still be granted. The next request of a series may come to another server, and finds the place there.
    async fn end(&self, wait: &mut Wait, interruption: Interruption) -> Result<Delegated, Problem> {
        match wait.series.is_some() && interruption != Interruption::Cancelled {
            true => wait.request.cancel_handle().cancel_keeping_place(),
            false => wait.request.cancel_handle().cancel(),
        }
        (&mut wait.answer).await.map_err(|error| match (error.kind(), interruption) {
            (ErrorKind::Contended, Interruption::Stopping) => Problem::stopping(),
            (ErrorKind::Contended, Interruption::Retired) => Problem::new(
                Kind::Unavailable,
                "the server has connected to the store anew: ask again",
            ),
            _ => self.refusal(error),
        })
    }

    fn replaced(&self, wait: &Wait) -> NoGrant {
        let detail = "a newer request of this owner waits instead";
        match &wait.series {
            Some(series) => self.not_yet(series, None),
            None => Problem::new(Kind::Unavailable, detail).into(),
        }
    }

    fn not_yet(&self, series: &Series, resume: Option<String>) -> NoGrant {
        let (name, queued) = (self.request.name().to_string(), series.presence.is_queued());
        NoGrant::NotYet(NotYet { name, queued, resume })
    }

    /// Only a client that may look learns who the holder is.
    fn refusal(&self, error: Error) -> Problem {
        let name = self.request.name();
        if is_taken(&error) && !self.caller.client.may(Right::Look, name.as_str()) {
            return Problem::new(Kind::Contended, format!("`{name}` is taken"));
        }
        error.into()
    }

    /// Refuses another share before the request replaces the owner's hold. The acquisition reports a store that fails.
    async fn check_share(&self) -> Result<(), Problem> {
        let (locker, owner) = (self.caller.state.store.locker(), self.request.owner().short());
        let holders = locker.holders(self.request.name()).await.unwrap_or_default();
        match holders.iter().find(|holder| holder.owner == owner) {
            Some(own) if own.share != self.request.share() => Err(self.other_share(own.share)),
            _ => Ok(()),
        }
    }

    /// A retry finds the owner's lease, whatever its share. A reader that asks to write must not take that for a yes.
    fn other_share(&self, held: Share) -> Problem {
        let (name, asked) = (self.request.name(), self.request.share());
        let detail = format!(
            "`share`: this owner holds `{name}` as {held}, but this request says {asked}; \
             for another share, release and acquire with a new owner id"
        );
        Problem::new(Kind::Invalid, detail)
    }

    fn holder(&self, terms: &Terms) -> HolderInfo {
        let mut holder = HolderInfo::new(self.request.name().clone(), &terms.owner);
        (holder.token, holder.ends_in) = (terms.token, Some(terms.valid_until.remaining()));
        (holder.identity, holder.share) = (Identity::clone(self.request.identity()), terms.share);
        holder
    }
}

fn is_taken(error: &Error) -> bool {
    error.kind() == ErrorKind::Contended && !error.is_waiter_removed()
}

fn interruption_of(claim: &Claim) -> Interruption {
    if claim.is_replaced() { Interruption::Replaced } else { Interruption::Cancelled }
}

fn short_of(caller: &Caller, fields: &mut AcquireRequest) -> Result<Option<Short>, Problem> {
    let invalid = |detail| Err(Problem::new(Kind::Invalid, detail));
    match (&fields.answer_within, fields.resume.take()) {
        (None, None) => Ok(None),
        (None, Some(_)) => invalid("`resume`: it needs `answer_within`"),
        (Some(_), _) if fields.owner.is_none() => invalid(
            "`answer_within`: it needs an `owner`, by which the next request finds its place",
        ),
        (Some(within), resume) => {
            let answer_by = caller.report.received + values::answer_within(within)?;
            Ok(Some(Short { answer_by, resume }))
        }
    }
}

fn request_of(caller: &Caller, fields: AcquireRequest) -> Result<(Request, OwnerOrigin), Problem> {
    let name = caller.lock(Right::Acquire, &fields.name)?;
    let wait = match fields.wait.map(|wait| values::duration("wait", &wait)).transpose()? {
        None => cerrojo::Wait::Forever,
        Some(wait) if wait.is_zero() => cerrojo::Wait::No,
        Some(wait) => wait.into(),
    };
    let identity = caller.identity(fields.host, fields.pid.as_ref(), fields.label)?;
    let request = Request::new(name, values::ttl(fields.ttl.as_ref())?);
    let share = values::share(fields.share.as_deref())?;
    caller.report.set_share(share);
    let request = request.with_share(share).with_wait(wait).with_identity(identity);
    let Some(owner) = fields.owner else { return Ok((request, OwnerOrigin::New)) };
    let owner = values::owner(&owner)?;
    caller.report.set_holder(owner.short(), None);
    Ok((request.with_owner(owner), OwnerOrigin::Named))
}

async fn room(caller: &Caller) -> Result<LockRoom, Problem> {
    let (state, limiter) = (&caller.state, &caller.state.limiter);
    if let Ok(room) = limiter.lock(&caller.usage) {
        return Ok(room);
    }
    Box::pin(state.grants.audit(&state.store)).await;
    Ok(limiter.lock(&caller.usage)?)
}
