//! From the arguments of a request to a valid guard.

use std::{pin::pin, sync::Arc};

use tracing::Instrument;

use super::{Locker, closed, late};
use crate::{
    Error, ErrorKind, Guard, Identity, LeaseState, LockName, Result, Share,
    keeper::{Start, did_nothing, queue::Turn},
    locks::{
        arguments::Arguments,
        options::check_label,
        self_wait::{Caller, OfTask, Outlook},
    },
    spi::{Backend, Request, TokenOf, Wait},
};

impl<B: Backend> Locker<B> {
    /// Every way to acquire ends here.
    pub(in crate::locks) async fn acquire_guard(
        &self,
        name: Result<LockName>,
        arguments: Arguments,
    ) -> Result<Guard<TokenOf<B>>> {
        let (name, ttl, share) = (name?, arguments.ttl?, arguments.share?);
        let identity = self.identity(arguments.label)?;
        self.check_offered(share)?;
        let caller = match arguments.caller {
            Some(caller) => *caller,
            None => Caller::this_task().await,
        };
        let of_task = if arguments.is_behind_own_holds { OfTask::None } else { self.inner.of_task };
        let outlook = match arguments.wait {
            Wait::No => Outlook::MayWait,
            _ => caller.outlook(&self.inner.shared, (&name, share), of_task),
        };
        let (wait, self_wait) = match outlook {
            Outlook::MayWait => (arguments.wait, None),
            Outlook::OnlyAtOnce(error) => (Wait::No, Some(error)),
            Outlook::WaitsForItself(error) => {
                return Err(error.with_holder(Box::pin(self.holder(&name)).await.ok().flatten()));
            }
        };
        let timer = self.inner.shared.meters.acquisition(&name);
        let request = || {
            let identity = Arc::clone(identity.as_ref().unwrap_or(&self.inner.identity));
            let request = Request::of(identity, name.clone(), ttl).with_share(share);
            request.with_wait(wait).with_bound_to(arguments.bound_to.clone())
        };
        let span = tracing::debug_span!("acquire", lock = %name, ?ttl);
        let guard = pin!(self.valid_guard((&name, share), wait, request));
        match (timer.answered(guard.instrument(span).await), self_wait) {
            (Err(refused), Some(error)) if refused.kind() == ErrorKind::Contended => Err(error),
            (guard, _) => guard.inspect(|guard| guard.hold.signal.set_task(caller.task)),
        }
    }

    /// The identity of a request with its own label. `None`: the locker's.
    fn identity(&self, label: Option<String>) -> Result<Option<Arc<Identity>>> {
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
        wait: Wait,
        request: impl Fn() -> Request,
    ) -> Result<Guard<TokenOf<B>>> {
        let _pending = self.count_pending()?;
        if wait.is_over() {
            self.inner.shared.own_releases.wait_for(name).await;
        }
        loop {
            let turn = self.turn(name, share, wait).await?;
            // A store that answers at once must not keep other tasks from running, the keeper among them.
            tokio::task::coop::consume_budget().await;
            // It may have been closed while we waited for the turn.
            if self.inner.closed.is_set() {
                return Err(closed());
            }
            let asked = self.ask(name, Start::Acquire, request(), turn)?;
            let guard = asked.await?;
            if guard.state() != LeaseState::Lost {
                return Ok(guard);
            }
            if wait.is_over() {
                return Err(late(name));
            }
        }
    }

    /// Waits behind the other tasks of this locker. A request that does not wait needs no turn.
    async fn turn(&self, name: &LockName, share: Share, wait: Wait) -> Result<Option<Turn>> {
        if matches!(wait, Wait::No) {
            return Ok(None);
        }
        match self.inner.shared.queue.free_turn(name, share) {
            None => Box::pin(self.wait_for_turn(name, share, wait)).await.map(Some),
            free => Ok(free),
        }
    }

    async fn wait_for_turn(&self, name: &LockName, share: Share, wait: Wait) -> Result<Turn> {
        let shared = &self.inner.shared;
        let turn = shared.queue.turn_within((name, share), wait, &shared.schedule);
        tokio::select! {
            biased;
            () = self.inner.closed.wait() => Err(closed()),
            turn = turn => match turn {
                Some(turn) => Ok(turn),
                None => Err(self.refused_in_queue(name).await),
            },
        }
    }

    /// The deadline passed behind others of this process. Unless one of them holds the lock, they may wait only for the store.
    async fn refused_in_queue(&self, name: &LockName) -> Error {
        let holder = match self.holder(name).await {
            Err(error) if self.inner.shared.queue.holder(name).is_none() => {
                return did_nothing(error);
            }
            holder => holder.ok().flatten(),
        };
        Error::new(ErrorKind::Contended, format!("`{name}` is taken")).with_holder(holder)
    }
}
