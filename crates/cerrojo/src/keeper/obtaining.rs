//! From a request to a lease.

use std::{sync::Arc, time::Duration};

use tokio::runtime::Handle;
use tokio_util::task::task_tracker::TaskTrackerToken;

use super::{
    Backoff, Shared, TokenOf, attempt_limit,
    held::{Origin, hold},
    is_known,
    shutdown::Duty,
    validity,
};
use crate::{
    Error, ErrorKind, Guard, LockName, Options, Result,
    clock::{self, Instant},
    keeper::{errand::Errand, queue::Turn},
    runtime::{rng, scheduling::let_others_take_it},
    spi::{Acquired, Backend, CALL_LIMIT, Lease, Refusal, Request, Wait},
};

/// How often a grant that came too late is asked for anew before that is an error.
const LATE_GRANTS_MAX: u32 = 3;

/// How a lease is come by.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Start {
    /// By a new grant.
    Acquire,
    /// By taking up what the request's owner holds.
    Resume,
}

/// One acquisition.
#[derive(Debug)]
pub(crate) struct Acquisition<B: Backend> {
    pub(crate) start: Start,
    pub(crate) shared: Arc<Shared<B>>,
    pub(crate) request: Request,
    /// Held until the lease has been given back: who is next in this process then asks the store.
    pub(crate) turn: Option<Turn>,
}

impl<B: Backend> Acquisition<B> {
    /// Its work is done also when the caller goes away: a grant that comes late is given back.
    pub(crate) fn begin(self, runtime: Handle) -> Errand<Result<Guard<TokenOf<B>>>> {
        let (open, rounds) = (self.shared.open.token(), Arc::clone(&self.shared.rounds));
        let kept_on = runtime.id();
        let Self { start, shared, mut request, turn } = self;
        let work = async move {
            let (name, stood_alone) = (request.name().clone(), start == Start::Resume);
            let lease = match start {
                Start::Acquire => obtain(&shared, &mut request, &open).await,
                Start::Resume => Box::pin(resume(&shared, &request)).await,
            }?;
            Ok(hold(&shared, kept_on, lease, Origin { name, turn, open, stood_alone }))
        };
        Errand::new(runtime, rounds, Box::pin(work))
    }
}

async fn resume<B: Backend>(shared: &Shared<B>, request: &Request) -> Result<B::Lease> {
    let (name, owner) = (request.name(), request.owner());
    let resumed = clock::within(CALL_LIMIT, shared.backend.resume(name, owner, request.ttl()));
    resumed.await.unwrap_or_else(|elapsed| {
        let message =
            format!("it is unknown whether `{name}` was taken up: the store did not answer");
        Err(Error::new(ErrorKind::Indeterminate, message).with_source(elapsed))
    })
}

fn contended(name: &LockName, refusal: Refusal) -> Error {
    let error = Error::new(ErrorKind::Contended, format!("`{name}` is taken"));
    let error = error.with_holder(refusal.holder);
    match refusal.why {
        Some(why) => error.with_source(why),
        None => error,
    }
}

/// Asks until there is a grant with at least half of its TTL left, a refusal, or an error.
async fn obtain<B: Backend>(
    shared: &Arc<Shared<B>>,
    request: &mut Request,
    open: &TaskTrackerToken,
) -> Result<B::Lease> {
    for _ in 0..LATE_GRANTS_MAX {
        let mut duty = Duty::asks(shared, request);
        let mut lease = match acquire(shared, request).await {
            Ok(Acquired::Granted(lease)) => lease,
            Ok(Acquired::Refused(refusal)) => {
                duty.is_done();
                return Err(contended(request.name(), refusal));
            }
            Err(Failure { error, is_in_doubt }) => {
                if is_in_doubt {
                    let (shared, request) = (Arc::clone(shared), request.clone());
                    drop(tokio::spawn(give_back_later(shared, request, duty, open.clone())));
                    let_others_take_it();
                } else {
                    duty.is_done();
                }
                return Err(error);
            }
        };
        if is_fresh(&lease, &shared.options) || Box::pin(freshen(&mut lease, &shared.options)).await
        {
            duty.is_done();
            return Ok(lease);
        }
        Box::pin(give_up(lease, request.name())).await;
        duty.is_done();
        *request = request.with_new_owner();
        if request.is_cancelled() {
            break;
        }
    }
    Err(Error::new(
        ErrorKind::Unavailable,
        format!(
            "every grant of `{}` came too late to be used: the store or this process is slower than the TTL",
            request.name()
        ),
    ))
}

/// Why there is no lease.
struct Failure {
    error: Error,
    /// Whether the store may have granted one all the same.
    is_in_doubt: bool,
}

/// Asks the store; what failed without being wrong is asked again by the same owner while waiting lasts.
async fn acquire<B: Backend>(
    shared: &Shared<B>,
    request: &Request,
) -> Result<Acquired<B::Lease>, Failure> {
    let patience = shared.options.outage_patience;
    let mut outage: Option<Outage> = None;
    loop {
        let error = match shared.backend.acquire(request).await {
            Err(error) => error,
            Ok(answer) => return Ok(answer),
        };
        let outage = outage.get_or_insert_with(|| Outage::new(Instant::now()));
        outage.is_in_doubt |= error.kind() == ErrorKind::Indeterminate;
        if !error.kind().may_pass() || outage.is_over(request, patience) {
            let is_settled = Box::pin(give_back(shared, request)).await || !outage.is_in_doubt;
            return Err(Failure { error, is_in_doubt: !is_settled });
        }
        tell!(debug, lock = %request.name(), %error, "acquire failed, asking again");
        Box::pin(outage.pause(request)).await;
    }
}

/// Errors of acquire, one after another.
struct Outage {
    since: Instant,
    pause: Duration,
    /// Whether the store may have granted something all the same.
    is_in_doubt: bool,
}

impl Outage {
    fn new(since: Instant) -> Self {
        Self { since, pause: Duration::from_millis(20), is_in_doubt: false }
    }

    /// Whether asking again has no place: the request does not wait, or not any more, or for too long in vain.
    fn is_over(&self, request: &Request, patience: Duration) -> bool {
        let in_vain =
            matches!(request.wait(), Wait::Forever) && Instant::now().since(self.since) >= patience;
        in_vain || !request.is_waiting()
    }

    async fn pause(&mut self, request: &Request) {
        request.while_waiting(clock::sleep(rng::jitter(self.pause))).await;
        self.pause = (self.pause * 2).min(Duration::from_secs(1));
    }
}

/// After an error the owner may hold the lock or stand in the queue. False: perhaps it still does.
async fn give_back<B: Backend>(shared: &Shared<B>, request: &Request) -> bool {
    let given = shared.backend.give_back(request.name(), request.owner());
    match clock::within(CALL_LIMIT, given).await {
        Ok(given) if is_known(&given) => true,
        failed => {
            tell!(debug, lock = %request.name(), ?failed, "could not give back");
            false
        }
    }
}

/// Asks on until a TTL has passed: by then it has ended by itself.
async fn give_back_later<B: Backend>(
    shared: Arc<Shared<B>>,
    request: Request,
    mut duty: Duty<B>,
    _open: TaskTrackerToken,
) {
    let ttl = request.ttl().get();
    let (end, mut backoff) = (Instant::now() + ttl, Backoff::default());
    while Instant::now() < end {
        clock::sleep(backoff.next(ttl)).await;
        if give_back(&shared, &request).await {
            break;
        }
    }
    duty.is_done();
}

fn is_fresh<L: Lease>(lease: &L, options: &Options) -> bool {
    validity(lease, options.drift).is_fresh(Instant::now())
}

/// Renews until at least half of the TTL is left (design: invariant 5). False: it cannot be used.
async fn freshen<L: Lease>(lease: &mut L, options: &Options) -> bool {
    for _ in 0..LATE_GRANTS_MAX {
        if is_fresh(lease, options) {
            return true;
        }
        match clock::within(attempt_limit(lease), lease.renew()).await {
            Ok(Err(error)) if error.kind() == ErrorKind::Lost => return false,
            _ => {}
        }
    }
    !validity(lease, options.drift).has_ended(Instant::now())
}

/// One owner-checked release of what we cannot use.
async fn give_up<L: Lease>(mut lease: L, name: &LockName) {
    if let Ok(Err(error)) = clock::within(CALL_LIMIT, lease.release()).await {
        tell!(debug, lock = %name, %error, "an unusable grant was not given back");
    }
}
