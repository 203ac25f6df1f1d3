//! From the arguments of a request to a valid guard.

use std::{pin::pin, sync::Arc};

use futures_util::future::{Either, OptionFuture, select};
use tracing::Instrument;

use super::{Locker, closed, late};
use crate::{
    Error, ErrorKind, Guard, Identity, LeaseState, LockName, Result, Share, clock,
    keeper::{Start, did_nothing, queue::Turn, refusal::explained},
    locks::{
        arguments::Arguments,
        options::check_label,
        self_wait::{Caller, OfTask, Outlook, with_warning},
    },
    runtime::flag::Flag,
    spi::{Backend, Refusal, Request, TokenOf, Wait},
};

impl<B: Backend> Locker<B> {
    /// Every way to acquire ends here.
    pub(in crate::locks) async fn acquire_guard(
        &self,
        name: Result<LockName>,
        arguments: Arguments,
    ) -> Result<Guard<TokenOf<B>>> {
        let (name, ttl, share) = (name?, arguments.ttl?, arguments.share?);
        let identity = self.identity_with(arguments.label)?;
        self.check_offered(share)?;
        let caller = match arguments.caller {
            Some(caller) => *caller,
            None => Caller::this_task().await,
        };
        let outlook =
            self.outlook(&caller, (&name, share), (arguments.wait, arguments.is_behind_own_holds));
        let (wait, self_wait, suspect) = match outlook {
            Outlook::MayWait => (arguments.wait, None, None),
            Outlook::Suspect(hold) => (arguments.wait, None, Some(hold)),
            Outlook::OnlyAtOnce(error) => (Wait::No, Some(error), None),
            Outlook::WaitsForItself(error) => {
                return Err(Box::pin(self.with_holder(&name, error)).await);
            }
        };
        let timer = self.inner.shared.meters.acquisition(&name);
        let request = || {
            let identity = Arc::clone(identity.as_ref().unwrap_or(&self.inner.identity));
            let request = Request::of(identity, name.clone(), ttl).with_share(share);
            request.with_wait(wait).with_bound_to(arguments.bound_to.clone())
        };
        let span = tracing::debug_span!("acquire", lock = name.as_str(), ?ttl);
        let guard =
            pin!(self.valid_guard((&name, share), (wait, arguments.ended.as_deref()), request));
        let guard = match suspect {
            None => guard.instrument(span).await,
            Some(hold) => Box::pin(with_warning(hold, guard).instrument(span)).await,
        };
        match (timer.answered(guard), self_wait) {
            (Err(refused), Some(error)) if refused.kind() == ErrorKind::Contended => Err(error
                .with_holder(refused.holder().cloned())
                .with_waiter(refused.waiter().cloned())),
            (guard, _) => guard.inspect(|guard| guard.hold.signal.set_task(caller.task)),
        }
    }

    fn outlook(
        &self,
        caller: &Caller,
        asked: (&LockName, Share),
        (wait, is_behind_own_holds): (Wait, bool),
    ) -> Outlook {
        let of_task = if is_behind_own_holds { OfTask::None } else { self.inner.of_task };
        match wait {
            Wait::No => Outlook::MayWait,
            _ => caller.outlook(&self.inner.shared, asked, of_task),
        }
    }

    async fn with_holder(&self, name: &LockName, error: Error) -> Error {
        error.with_holder(self.holder(name).await.ok().flatten())
    }

    /// Fails if the request would wait for its caller's own hold.
    pub(in crate::locks) async fn check_own_holds(
        &self,
        name: &LockName,
        arguments: &Arguments,
    ) -> Result<()> {
        let (Some(caller), Ok(share)) = (&arguments.caller, &arguments.share) else {
            return Ok(());
        };
        match self.outlook(caller, (name, *share), (arguments.wait, arguments.is_behind_own_holds))
        {
            Outlook::WaitsForItself(error) => Err(self.with_holder(name, error).await),
            _ => Ok(()),
        }
    }

    /// Gives the other candidates time to win. The deadline and the locker's close end the pause.
    pub(in crate::locks) async fn pause_after_term(&self, arguments: &Arguments) {
        let pause = arguments.ttl.as_ref().map(|ttl| self.stand_back(*ttl)).unwrap_or_default();
        if !pause.is_zero() {
            arguments.wait.bound(clock::within(pause, self.inner.closed.wait())).await;
        }
    }

    /// The identity of a request with its own label. `None`: the locker's.
    fn identity_with(&self, label: Option<String>) -> Result<Option<Arc<Identity>>> {
        let own = &self.inner.identity;
        let identity =
            label.is_some().then(|| Arc::new(Identity { label, ..Identity::clone(own) }));
        check_label(identity.as_ref().unwrap_or(own))?;
        Ok(identity)
    }

    pub(super) fn check_offered(&self, share: Share) -> Result<()> {
        if share.is_exclusive() { Ok(()) } else { self.backend().offers(share) }
    }

    pub(in crate::locks) fn is_closing(&self) -> bool {
        self.inner.closed.is_set()
    }

    /// A guard that is valid as it is handed out: one whose validity passed on the way here is given back.
    async fn valid_guard(
        &self,
        (name, share): (&LockName, Share),
        (wait, ended): (Wait, Option<&Flag>),
        request: impl Fn() -> Request,
    ) -> Result<Guard<TokenOf<B>>> {
        let _pending = self.count_pending()?;
        if wait.is_over() {
            self.inner.shared.own_releases.wait_for(name, None).await;
        }
        loop {
            let turn = self.turn((name, share), wait, ended).await?;
            // A store that answers at once must not keep other tasks from running, the keeper among them.
            tokio::task::coop::consume_budget().await;
            // It may have been closed while we waited for the turn.
            if self.inner.closed.is_set() {
                return Err(closed());
            }
            let guard = match ended {
                None => self.ask(name, Start::Acquire, request(), turn)?.await?,
                Some(ended) => Box::pin(self.ask_until(ended, request(), turn)).await?,
            };
            if guard.state() != LeaseState::Lost {
                return Ok(guard);
            }
            if wait.is_over() {
                return Err(late(name));
            }
        }
    }

    /// Cancels the request when `ended` is set, and awaits its end.
    async fn ask_until(
        &self,
        ended: &Flag,
        request: Request,
        turn: Option<Turn>,
    ) -> Result<Guard<TokenOf<B>>> {
        let (name, cancel) = (request.name().clone(), request.cancel_handle());
        if ended.is_set() {
            return Err(no_longer_wanted(&name));
        }
        let mut answer = pin!(self.ask(&name, Start::Acquire, request, turn)?);
        if let Either::Left((answer, _)) = select(answer.as_mut(), pin!(ended.wait())).await {
            return answer;
        }
        cancel.cancel();
        answer.await
    }

    /// Waits behind the other tasks of this locker. A request that does not wait needs no turn.
    async fn turn(
        &self,
        (name, share): (&LockName, Share),
        wait: Wait,
        ended: Option<&Flag>,
    ) -> Result<Option<Turn>> {
        if matches!(wait, Wait::No) {
            return Ok(None);
        }
        match self.inner.shared.queue.free_turn(name, share) {
            None => Box::pin(self.wait_for_turn((name, share), wait, ended)).await,
            free => Ok(free),
        }
    }

    async fn wait_for_turn(
        &self,
        (name, share): (&LockName, Share),
        wait: Wait,
        ended: Option<&Flag>,
    ) -> Result<Option<Turn>> {
        let shared = &self.inner.shared;
        let turn = async {
            match shared.queue.turn_within((name, share), wait, &shared.schedule).await {
                None => Box::pin(self.last_chance((name, share), wait)).await,
                turn => Ok(turn),
            }
        };
        tokio::select! {
            biased;
            () = self.inner.closed.wait() => Err(closed()),
            Some(()) = OptionFuture::from(ended.map(Flag::wait)) => Err(no_longer_wanted(name)),
            turn = turn => turn,
        }
    }

    /// The deadline has passed without a turn. Those who have it may be giving the lock up.
    async fn last_chance(
        &self,
        (name, share): (&LockName, Share),
        wait: Wait,
    ) -> Result<Option<Turn>> {
        let shared = &self.inner.shared;
        if let Wait::Until(deadline) = wait {
            shared.own_releases.wait_for(name, Some(deadline.instant())).await;
        }
        // If a hold's release is in doubt, only the store can tell whether the lock is taken.
        let is_in_doubt = shared.queue.holder(name).is_some_and(|it| it.valid_until().is_none());
        match shared.queue.free_turn(name, share) {
            None if !is_in_doubt => Err(self.refused_in_queue(name, share).await),
            turn => Ok(turn),
        }
    }

    /// The deadline passed behind others of this process. Unless one of them holds the lock, they may wait only for the store.
    async fn refused_in_queue(&self, name: &LockName, share: Share) -> Error {
        let holder = match self.holder(name).await {
            Err(error) if self.inner.shared.queue.holder(name).is_none() => {
                return did_nothing(error);
            }
            holder => holder.ok().flatten(),
        };
        explained(&self.inner.shared, (name, share), None, Refusal::by(holder)).await
    }
}

fn no_longer_wanted(name: &LockName) -> Error {
    Error::new(ErrorKind::Contended, format!("the wait for `{name}` was ended"))
}
