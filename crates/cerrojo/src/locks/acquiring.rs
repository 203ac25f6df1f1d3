//! The core of every locker: from the arguments of a request to a valid hold.
//!
//! An acquire reads from top to bottom: [`Core::acquire`], `valid_hold`, `hold_from_store`, `ask`. The keeper takes over in `Acquisition::begin`.

use std::{
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
};

use futures_util::future::{Either, OptionFuture, select};
use sync_wrapper::SyncFuture;
use tracing::Instrument;

use super::{
    first_runtime::FirstRuntime,
    options::check_label,
    self_wait::{Caller, OfTask, Outlook, with_warning},
};
use crate::{
    Activity, BoundTo, Error, ErrorKind, HolderInfo, Identity, LeaseState, LockName, Options,
    OwnerId, Result, Share, Ttl,
    keeper::{
        Acquisition, Awaited, Hold, Shared, Start, did_nothing, explained,
        inbox::{Admitted, Inbox},
        limited,
        queue::QueueSlot,
    },
    runtime::flag::Flag,
    spi::{ArcBackend, Refusal, Request, Wait},
};

/// The settings of a request. A bad one is kept as its error, so that the caller needs one `?` only.
#[derive(Debug)]
pub(super) struct Arguments {
    pub(super) ttl: Result<Ttl>,
    pub(super) share: Result<Share>,
    pub(super) wait: Wait,
    pub(super) bound_to: BoundTo,
    /// Instead of the locker's label.
    pub(super) label: Option<String>,
    pub(super) is_behind_own_holds: bool,
    /// Whether the lease may be passed from task to task. The caller must not give out its owner id.
    pub(super) is_passing: bool,
    /// `None`: the task that polls the request.
    pub(super) caller: Option<Box<Caller>>,
    /// Ends the wait when it is set. Unlike a request that is dropped, this one tells when it has left the store's queue.
    pub(super) ended: Option<Arc<Flag>>,
}

impl Arguments {
    /// Records the polling task as the caller, unless there is a caller already.
    pub(super) async fn with_caller(mut self) -> Self {
        if self.caller.is_none() {
            self.caller = Some(Box::new(Caller::this_task().await));
        }
        self
    }
}

impl Default for Arguments {
    fn default() -> Self {
        Self {
            ttl: Ok(Ttl::default()),
            share: Ok(Share::Exclusive),
            wait: Wait::Forever,
            bound_to: BoundTo::default(),
            label: None,
            is_behind_own_holds: false,
            is_passing: false,
            caller: None,
            ended: None,
        }
    }
}

impl Clone for Arguments {
    fn clone(&self) -> Self {
        let copy = |why: &Error| Error::new(why.kind(), why.to_string());
        Self {
            ttl: self.ttl.as_ref().copied().map_err(copy),
            share: self.share.as_ref().copied().map_err(copy),
            bound_to: self.bound_to.clone(),
            label: self.label.clone(),
            caller: self.caller.clone(),
            ended: self.ended.clone(),
            ..*self
        }
    }
}

/// How a request waits.
#[derive(Clone, Copy)]
struct Waiting<'a> {
    wait: Wait,
    ended: Option<&'a Flag>,
    is_passing: bool,
}

/// What is behind every type of locker. The clones of a locker share it.
#[derive(Debug)]
pub(super) struct Core {
    pub(super) shared: Arc<Shared>,
    pub(super) identity: Arc<Identity>,
    pub(super) first_runtime: FirstRuntime,
    pub(super) closed: Flag,
    of_task: OfTask,
    pending: AtomicUsize,
    waiters_max: usize,
}

impl Core {
    pub(super) fn new(backend: ArcBackend, options: Options) -> Self {
        Self {
            shared: Arc::new(Shared::new(backend, options.for_keeper())),
            identity: Arc::new(options.identity),
            first_runtime: FirstRuntime::current(),
            closed: Flag::default(),
            of_task: if options.guards_stay_in_task { OfTask::All } else { OfTask::ReadAndWrite },
            pending: AtomicUsize::new(0),
            waiters_max: options.waiters_max,
        }
    }

    /// Checks the arguments, refuses a caller that would wait for itself, and acquires. Every request for a new guard comes here.
    pub(super) async fn acquire(
        &self,
        name: Result<LockName>,
        arguments: Arguments,
    ) -> Result<Hold> {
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
        let timer = self.shared.meters.acquisition(&name);
        let request = |owner| {
            let identity = Arc::clone(identity.as_ref().unwrap_or(&self.identity));
            let request = Request::of(identity, (name.clone(), owner), ttl).with_share(share);
            request.with_wait(wait).with_bound_to(arguments.bound_to.clone())
        };
        let span = tracing::debug_span!("acquire", lock = name.as_str(), ?ttl);
        let waiting = Waiting {
            wait,
            ended: arguments.ended.as_deref(),
            is_passing: arguments.is_passing && share.is_exclusive(),
        };
        let hold = pin!(self.valid_hold((&name, share), waiting, request));
        let hold = match suspect {
            None => hold.instrument(span).await,
            Some(suspect) => Box::pin(with_warning(suspect, hold).instrument(span)).await,
        };
        match (timer.answered(hold), self_wait) {
            (Err(refused), Some(error)) if refused.kind() == ErrorKind::Contended => Err(error
                .with_holder(refused.holder().cloned())
                .with_waiter(refused.waiter().cloned())),
            (hold, _) => hold.inspect(|hold| hold.signal.set_task(caller.task)),
        }
    }

    /// Takes a queue slot and asks the store. If the lease is lost before it gets here, this asks again at once, until the deadline.
    async fn valid_hold(
        &self,
        (name, share): (&LockName, Share),
        waiting: Waiting<'_>,
        request: impl Fn(OwnerId) -> Request,
    ) -> Result<Hold> {
        let _pending = self.count_pending()?;
        if waiting.wait.is_over() {
            self.shared.own_releases.wait_for(name, None).await;
        }
        loop {
            // A request that does not wait needs no slot.
            let slot = match waiting.wait {
                Wait::No => Some(None),
                _ => self.shared.queue.try_slot(name, share).map(Some),
            };
            let hold = match slot {
                Some(slot) => self.hold_from_store(name, waiting, &request, slot).await?,
                None => Box::pin(self.hold_after_others((name, share), waiting, &request)).await?,
            };
            if hold.signal.state() != LeaseState::Lost {
                return Ok(hold);
            }
            if waiting.wait.is_over() {
                return Err(late(name));
            }
        }
    }

    /// Waits behind the other tasks of this locker. Then it asks the store, unless the task before leaves it the lease.
    async fn hold_after_others(
        &self,
        (name, share): (&LockName, Share),
        waiting: Waiting<'_>,
        request: &impl Fn(OwnerId) -> Request,
    ) -> Result<Hold> {
        let runtime = waiting.is_passing.then(current_runtime).transpose()?;
        let inbox = runtime.map(|runtime| Inbox::new(&self.shared, request, runtime));
        let slot = match self.wait_in_queue((name, share), waiting, inbox.as_ref()).await? {
            Some(Admitted::Hold(hold)) => return Ok(hold),
            Some(Admitted::Asked(acquisition)) => return self.answer(name, acquisition).await,
            Some(Admitted::Slot(slot)) => Some(slot),
            None => None,
        };
        // Boxed: thousands may wait, and few of them ask at a time.
        Box::pin(self.hold_from_store(name, waiting, request, slot)).await
    }

    async fn hold_from_store(
        &self,
        name: &LockName,
        Waiting { ended, is_passing, .. }: Waiting<'_>,
        request: &impl Fn(OwnerId) -> Request,
        slot: Option<QueueSlot>,
    ) -> Result<Hold> {
        // A store that answers at once must not keep other tasks from running, the keeper among them.
        tokio::task::coop::consume_budget().await;
        // It may have been closed while we waited for the slot.
        self.check_open()?;
        let request = || request(OwnerId::random());
        match ended {
            None => self.ask(name, Start::Acquire, (request(), is_passing), slot)?.await,
            Some(ended) => Box::pin(self.ask_until(ended, request(), slot)).await,
        }
    }

    /// Asks the store in the caller's task. Dropping the future cancels the request, and another task cleans up.
    fn ask<'a>(
        &'a self,
        name: &'a LockName,
        start: Start,
        (mut request, is_passing): (Request, bool),
        slot: Option<QueueSlot>,
    ) -> Result<impl Future<Output = Result<Hold>>> {
        let runtime = current_runtime()?;
        let (cancel, shared) = (request.cancel_handle(), Arc::clone(&self.shared));
        let passed_slot = slot.as_ref().filter(|_| is_passing);
        let series = passed_slot.map(|slot| slot.plan_series(&mut request, runtime.id()));
        let work = Acquisition { start, shared, request, slot, series }.begin(runtime);
        Ok(self.answer(name, Awaited::new(work, cancel, name, &self.shared.own_releases)))
    }

    /// Awaits the acquisition, or the locker's close. It is a function of its own so that the future does not store the request.
    async fn answer(&self, name: &LockName, acquisition: Awaited<'_>) -> Result<Hold> {
        // Not `select!`, which may yield first: the acquisition begins on the runtime for which it was made.
        let Either::Left((answer, _)) = select(acquisition, pin!(self.closed.wait())).await else {
            return Err(closed());
        };
        let Some(granted) = answer else {
            let message = format!("the runtime ended while `{name}` was being acquired");
            return Err(Error::new(ErrorKind::Indeterminate, message));
        };
        self.first_runtime.explain(granted).await
    }

    /// Cancels the request when `ended` is set, and awaits its end.
    async fn ask_until(
        &self,
        ended: &Flag,
        request: Request,
        slot: Option<QueueSlot>,
    ) -> Result<Hold> {
        let (name, cancel) = (request.name().clone(), request.cancel_handle());
        if ended.is_set() {
            return Err(no_longer_wanted(&name));
        }
        let mut answer = pin!(self.ask(&name, Start::Acquire, (request, false), slot)?);
        if let Either::Left((answer, _)) = select(answer.as_mut(), pin!(ended.wait())).await {
            return answer;
        }
        cancel.cancel();
        answer.await
    }

    /// `None`: the request may ask the store without a slot.
    async fn wait_in_queue<'a>(
        &self,
        (name, share): (&LockName, Share),
        Waiting { wait, ended, .. }: Waiting<'_>,
        inbox: Option<&'a Arc<Inbox>>,
    ) -> Result<Option<Admitted<'a>>> {
        let shared = &self.shared;
        let slot = async {
            let successor = inbox.map(|inbox| Arc::clone(inbox) as _);
            let slot = shared.queue.slot_within((name, share), (wait, successor), &shared.schedule);
            match slot.await.map(Admitted::Slot).or_else(|| inbox?.take()) {
                None => {
                    Ok(Box::pin(self.last_chance((name, share), wait)).await?.map(Admitted::Slot))
                }
                admitted => Ok(admitted),
            }
        };
        tokio::select! {
            biased;
            () = self.closed.wait() => Err(closed()),
            Some(()) = OptionFuture::from(ended.map(Flag::wait)) => Err(no_longer_wanted(name)),
            slot = slot => slot,
        }
    }

    /// The deadline has passed without a slot. The tasks that have one may be giving the lock up.
    async fn last_chance(
        &self,
        (name, share): (&LockName, Share),
        wait: Wait,
    ) -> Result<Option<QueueSlot>> {
        let shared = &self.shared;
        if let Wait::Until(deadline) = wait {
            shared.own_releases.wait_for(name, Some(deadline.instant())).await;
        }
        // If a hold's release is in doubt, only the store can tell whether the lock is taken.
        let is_in_doubt = shared.queue.holder(name).is_some_and(|it| it.valid_until().is_none());
        match shared.queue.try_slot(name, share) {
            None if !is_in_doubt => Err(self.refused_in_queue(name, share).await),
            slot => Ok(slot),
        }
    }

    /// The deadline passed behind others of this process. Unless one of them holds the lock, they may wait only for the store.
    async fn refused_in_queue(&self, name: &LockName, share: Share) -> Error {
        let holder = match self.holder(name).await {
            Err(error) if self.shared.queue.holder(name).is_none() => {
                return did_nothing(error);
            }
            holder => holder.ok().flatten(),
        };
        explained(&self.shared, (name, share), None, Refusal::by(holder)).await
    }

    fn outlook(
        &self,
        caller: &Caller,
        asked: (&LockName, Share),
        (wait, is_behind_own_holds): (Wait, bool),
    ) -> Outlook {
        let of_task = if is_behind_own_holds { OfTask::None } else { self.of_task };
        match wait {
            Wait::No => Outlook::MayWait,
            _ => caller.outlook(&self.shared, asked, of_task),
        }
    }

    async fn with_holder(&self, name: &LockName, error: Error) -> Error {
        error.with_holder(self.holder(name).await.ok().flatten())
    }

    /// Fails if the request would wait for its caller's own hold.
    pub(super) async fn check_own_holds(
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

    /// The identity of a request with its own label. `None`: the locker's.
    fn identity_with(&self, label: Option<String>) -> Result<Option<Arc<Identity>>> {
        let own = &self.identity;
        let identity =
            label.is_some().then(|| Arc::new(Identity { label, ..Identity::clone(own) }));
        check_label(identity.as_ref().unwrap_or(own))?;
        Ok(identity)
    }

    pub(super) fn check_offered(&self, share: Share) -> Result<()> {
        if share.is_exclusive() { Ok(()) } else { self.shared.backend.offers(share) }
    }

    pub(super) fn check_open(&self) -> Result<()> {
        if self.closed.is_set() { Err(closed()) } else { Ok(()) }
    }

    /// Starts a hold from the lease that `owner` has already.
    pub(super) async fn resume(&self, name: &LockName, owner: OwnerId, ttl: Ttl) -> Result<Hold> {
        self.check_open()?;
        let request = Request::new(name.clone(), ttl).with_owner(owner);
        tokio::task::coop::consume_budget().await;
        let hold = self.ask(name, Start::Resume, (request, false), None)?.await?;
        hold.signal.accept();
        Ok(hold)
    }

    pub(super) async fn holder(&self, name: &LockName) -> Result<Option<HolderInfo>> {
        self.call("show", self.shared.backend.holder(name)).await
    }

    pub(super) async fn set_activity(
        &self,
        name: &LockName,
        owner: OwnerId,
        activity: Option<&Activity>,
    ) -> Result<()> {
        self.call("activity", self.shared.backend.set_activity(name, owner, activity)).await
    }

    /// One call to the store, with a time limit. Users may need the future to be `Sync`, which the backend's boxed one is not.
    pub(super) fn call<T>(
        &self,
        what: &str,
        call: impl Future<Output = Result<T>>,
    ) -> impl Future<Output = Result<T>> {
        SyncFuture::new(async move { self.first_runtime.explain(limited(what, call).await).await })
    }

    pub(super) fn count_pending(&self) -> Result<PendingAcquisition<'_>> {
        let (count, max) = (&self.pending, self.waiters_max);
        let one_more = |count| (count < max).then(|| count + 1);
        let counted = count.try_update(Ordering::Relaxed, Ordering::Relaxed, one_more);
        counted.map(|_| PendingAcquisition(count)).map_err(|_| {
            let message = format!("too many pending acquisitions: Options::waiters_max is {max}");
            Error::new(ErrorKind::Unavailable, message)
        })
    }
}

/// Counts as a pending acquisition until it is dropped.
pub(super) struct PendingAcquisition<'a>(&'a AtomicUsize);

impl Drop for PendingAcquisition<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

pub(super) fn late(name: &LockName) -> Error {
    Error::new(
        ErrorKind::Unavailable,
        format!("the grant of `{name}` came too late to be used, and was released"),
    )
}

fn closed() -> Error {
    Error::new(ErrorKind::Unavailable, "this locker is closed: the program is shutting down")
}

fn current_runtime() -> Result<tokio::runtime::Handle> {
    tokio::runtime::Handle::try_current().map_err(|error| {
        Error::new(ErrorKind::Invalid, "acquire must be called inside a Tokio runtime")
            .with_source(error)
    })
}

fn no_longer_wanted(name: &LockName) -> Error {
    Error::new(ErrorKind::Contended, format!("the wait for `{name}` was ended"))
}
