//! From the fields of `acquire` or `hold` to a lease.

use std::pin::pin;

use cerrojo::{
    AnyLocker, Delegated, Error, ErrorKind, HolderInfo, Identity, LockName, OwnerOrigin, Share,
    Wait, spi::Request,
};
use tokio::sync::{oneshot, watch};

use super::caller::{Caller, failed};
use crate::{
    access::Right,
    events::Change,
    limits::{Counted, LockRoom},
    owners::Turn,
    protocol::{Kind, Problem, answers::Terms, requests::AcquireRequest, values},
    store::retired,
};

pub(super) type Answer<T> = oneshot::Sender<Result<T, Problem>>;

/// A request that is checked, and has room under the limits.
pub(super) struct Acquisition {
    caller: Caller,
    request: Request,
    origin: OwnerOrigin,
    /// `None` for a retry, whose lock is counted already.
    room: Option<LockRoom>,
    _waiting: Option<Counted>,
}

pub(super) struct Acquired {
    pub(super) name: LockName,
    pub(super) origin: OwnerOrigin,
    pub(super) terms: Terms,
    pub(super) lease: Delegated,
    pub(super) turn: Turn,
    /// Reports each locker that is newer than the lease's.
    pub(super) lockers: watch::Receiver<AnyLocker>,
}

/// Why a wait was ended early.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Interruption {
    ByClient,
    Replaced,
    Stopping,
    /// Its connection to the store was replaced, and no longer works.
    Retired,
}

impl Acquisition {
    pub(super) async fn new(caller: Caller, fields: AcquireRequest) -> Result<Self, Problem> {
        let (request, origin) = request_of(&caller, fields)?;
        let (state, name, owner) = (&caller.state, request.name(), request.owner());
        let replaces = state.owners.is_open(name, owner);
        let waiting = match request.is_waiting() {
            true if replaces => caller.usage.replacing_wait(),
            true => Some(state.limiter.wait(&caller.usage)?),
            false => None,
        };
        let room = match replaces || state.grants.has(name, owner) {
            true => None,
            false => Some(room(&caller).await?),
        };
        Ok(Self { caller, request, origin, room, _waiting: waiting })
    }

    /// Acquires in a task, which runs to its end. `granted` gets the lease, and sends the answer. Dropping the returned future
    /// ends the wait.
    pub(super) fn start<T: Send + 'static, F: Future<Output = ()> + Send>(
        self,
        granted: impl FnOnce(Acquired, Answer<T>) -> F + Send + 'static,
    ) -> impl Future<Output = Result<T, Problem>> {
        let (mut answer, answered) = oneshot::channel();
        let (tasks, mut this) = (self.caller.state.tasks.clone(), Box::new(self));
        tasks.spawn(async move {
            let acquired = this.obtain(&mut answer).await;
            drop(this);
            match acquired {
                Ok(acquired) => Box::pin(granted(*acquired, answer)).await,
                Err(problem) => drop(answer.send(Err(problem))),
            }
        });
        async { answered.await.unwrap_or_else(|_| Err(failed())) }
    }

    async fn obtain<T>(&mut self, answer: &mut Answer<T>) -> Result<Box<Acquired>, Problem> {
        let (caller, name) = (self.caller.clone(), self.request.name().clone());
        let (state, owner) = (&caller.state, self.request.owner());
        if state.owners.is_open(&name, owner) || state.grants.has(&name, owner) {
            Box::pin(self.check_share()).await?;
        }
        let turn = state.owners.turn(&name, owner, self.request.identity().clone()).await?;
        if self.room.is_none() && !state.grants.has(&name, owner) {
            // The request that this one replaces has just left its room.
            self.room = Some(state.limiter.lock(&caller.usage)?);
        }
        if let Some(earlier) = state.grants.take_lease(&name, owner) {
            Box::pin(settle(earlier.lease)).await;
        }
        let expectation = state.events.expect(&name, owner.short(), Change::Granted);
        let lockers = state.store.lockers();
        let lease = self.ask(&lockers, &turn, answer.closed()).await?;
        let terms = Terms {
            owner: lease.owner(),
            share: lease.share(),
            token: lease.token(),
            store_id: lease.store_id(),
            ttl: lease.ttl(),
            valid_until: lease.valid_until(),
        };
        caller.report.set_holder(terms.owner.short(), terms.token);
        // An earlier lease of this owner may have been broken.
        state.grants.remove(&name, |known| known == terms.owner);
        if terms.share.is_exclusive() {
            state.grants.forget_others((&name, terms.owner), caller.report.received);
        }
        caller.note((&name, terms.owner), terms.valid_until, self.room.take());
        expectation.done(|| self.holder(&terms));
        if terms.share != self.request.share() {
            Box::pin(settle(lease)).await;
            return Err(self.other_share(terms.share));
        }
        Ok(Box::new(Acquired { name, origin: self.origin, terms, lease, turn, lockers }))
    }

    async fn ask(
        &self,
        lockers: &watch::Receiver<AnyLocker>,
        turn: &Turn,
        gone: impl Future<Output = ()>,
    ) -> Result<Delegated, Problem> {
        let locker = lockers.borrow().clone();
        let mut answer = pin!(locker.acquire_for(self.request.clone(), self.origin));
        let interruption = tokio::select! {
            biased;
            answer = &mut answer => return answer.map_err(|error| self.refusal(error)),
            () = gone => Interruption::ByClient,
            () = turn.cancelled() => Interruption::ByClient,
            () = turn.replaced() => Interruption::Replaced,
            () = self.caller.state.stopping.cancelled() => Interruption::Stopping,
            () = retired(lockers.clone(), &locker) => Interruption::Retired,
        };
        self.request.cancel_handle().cancel();
        answer.await.map_err(|error| match (error.kind(), interruption) {
            (ErrorKind::Contended, Interruption::Stopping) => Problem::stopping(),
            (ErrorKind::Contended, Interruption::Replaced) => {
                Problem::new(Kind::Unavailable, "a newer request of this owner waits instead")
            }
            (ErrorKind::Contended, Interruption::Retired) => Problem::new(
                Kind::Unavailable,
                "the server has connected to the store anew: ask again",
            ),
            _ => self.refusal(error),
        })
    }

    /// Only a client that may look learns who the holder is.
    fn refusal(&self, error: Error) -> Problem {
        let name = self.request.name();
        if error.kind() == ErrorKind::Contended
            && !error.is_waiter_removed()
            && !self.caller.client.may(Right::Look, name.as_str())
        {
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

fn request_of(caller: &Caller, fields: AcquireRequest) -> Result<(Request, OwnerOrigin), Problem> {
    let name = caller.lock(Right::Acquire, &fields.name)?;
    let wait = match fields.wait.map(|wait| values::duration("wait", &wait)).transpose()? {
        None => Wait::Forever,
        Some(wait) if wait.is_zero() => Wait::No,
        Some(wait) => wait.into(),
    };
    let identity = Identity {
        host: values::shown("host", fields.host)?.or_else(|| Some(caller.address.to_string())),
        pid: fields.pid.as_ref().map(values::pid).transpose()?,
        label: values::shown("label", fields.label)?,
    };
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

/// Leaves a lease to the store alone.
pub(super) async fn settle(lease: Delegated) {
    if lease.is_in_session()
        && let Err(error) = lease.detach().await
    {
        tracing::debug!(%error, "a lease was not detached, and ends with its TTL");
    }
}
