//! The user's side of a grant.

use std::{fmt, future::Future, pin::pin, sync::Arc, task::Poll};

use tokio::sync::oneshot;

use crate::{
    Claim, Error, ErrorKind, FencingToken, LeaseState, LockName, LostSignal, NoToken, OwnerId,
    Result, StoreId, Token, Ttl, clock::Instant, keeper::errand::Errand,
};

/// How a hold ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum How {
    /// The lease is given back.
    Release,
    /// It stands until its TTL ends.
    Detach,
}

/// What the keeper hears from a guard that ends. Nobody waits for the answer of one that was dropped.
#[derive(Debug)]
pub(crate) struct Farewell {
    how: How,
    reply: Option<oneshot::Sender<Result<()>>>,
}

impl Farewell {
    /// Of a guard that was dropped.
    pub(crate) const DROPPED: Self = Self { how: How::Release, reply: None };

    /// Of a guard that waits for the answer.
    pub(crate) fn answered(how: How) -> (Self, oneshot::Receiver<Result<()>>) {
        let (reply, answer) = oneshot::channel();
        (Self { how, reply: Some(reply) }, answer)
    }

    pub(crate) fn how(&self) -> How {
        self.how
    }

    pub(crate) fn answer(self, result: Result<()>) {
        if let Some(reply) = self.reply {
            // The caller may have gone: there is nobody to tell then.
            drop(reply.send(result));
        }
    }
}

/// What keeps a guard's lease.
pub(crate) trait Keeps: Send + Sync {
    /// The guard ends, and waits for the answer.
    fn end(self: Arc<Self>, how: How) -> Ending;

    /// The guard was dropped.
    fn guard_goes(self: Arc<Self>);
}

/// Who ends the hold.
pub(crate) enum Ending {
    /// The guard's own task.
    Here(Errand<Result<()>>),
    /// The keeper, who answers.
    There(oneshot::Receiver<Result<()>>),
}

/// A held lock. Dropping it gives the lock back in the background.
///
/// It may be dropped anywhere: in or outside of a runtime, during a panic, after shutdown. When the runtime ends, as `main` returns, the end of
/// the program waits for up to 2 s until locks of dropped guards have been given back. Only a program that is ended from outside, or by
/// [`std::process::exit`], leaves them to their TTL. Locks are not re-entrant: acquiring a name again while holding it waits for oneself.
#[must_use = "dropping the guard gives the lock back"]
#[clippy::has_significant_drop]
pub struct Guard<T: Token> {
    grant: T::Grant,
    hold: Hold,
}

/// What ties a guard to its keeper.
struct Hold {
    signal: LostSignal,
    /// None once the hold has been ended.
    kept: Option<Arc<dyn Keeps>>,
}

impl Drop for Hold {
    fn drop(&mut self) {
        if let Some(kept) = self.kept.take() {
            kept.guard_goes();
        }
    }
}

/// A held lock with a fencing token: for correctness, together with a [fence](crate::fence) at the resource.
pub type FencedGuard = Guard<FencingToken>;

/// A held lock without a token: for efficiency. Two holders at once are possible, if rare.
pub type ApproximateGuard = Guard<NoToken>;

impl<T: Token> Guard<T> {
    pub(crate) fn new(grant: T::Grant, signal: LostSignal, kept: Arc<dyn Keeps>) -> Self {
        Self { grant, hold: Hold { signal, kept: Some(kept) } }
    }

    /// Says that whoever asked for it has it. One that was taken up and never got there leaves its lease standing.
    pub(crate) fn accept(&self) {
        self.hold.signal.accept();
    }

    /// What is locked.
    pub fn name(&self) -> &LockName {
        self.hold.signal.name()
    }

    /// Who holds it: with this id, [`Locker::resume`](crate::Locker::resume) and
    /// [`Locker::release`](crate::Locker::release) act on the lease from anywhere. A secret.
    pub fn owner(&self) -> OwnerId {
        self.hold.signal.owner()
    }

    /// The state by the clock, now.
    pub fn state(&self) -> LeaseState {
        self.hold.signal.state()
    }

    /// Until when the lease may be acted on unless renewed again; `None` once lost.
    ///
    /// It is the TTL that the store granted, counted from before the request was sent, less the
    /// [drift](crate::Drift).
    pub fn valid_until(&self) -> Option<Instant> {
        self.hold.signal.valid_until()
    }

    /// The TTL that the store granted, which may be longer than the one asked for.
    pub fn ttl(&self) -> Ttl {
        self.hold.signal.ttl()
    }

    /// How long the lease may be acted on unless renewed again; zero once lost. For a lock that another's release has handed
    /// over it may be short at first: the renewal to the whole TTL is under way.
    pub fn remaining(&self) -> std::time::Duration {
        self.valid_until().map(Instant::remaining).unwrap_or_default()
    }

    /// How often the lease has been renewed.
    pub fn renewals(&self) -> u64 {
        self.hold.signal.renewals()
    }

    /// Ready once the lease can no longer be trusted. See [`LostSignal::lost`].
    ///
    /// # Cancel safety
    ///
    /// May be dropped and called again at any time.
    pub async fn lost(&self) {
        self.hold.signal.lost().await;
    }

    /// An owned, cloneable signal for spawned tasks.
    pub fn signal(&self) -> LostSignal {
        self.hold.signal.clone()
    }

    /// Runs `work` under the lock, and drops it as soon as the lease is lost.
    ///
    /// The clock is read before every poll of the work, so it is never polled after the end of validity. What cannot be stopped: a poll that runs on
    /// past it, and work on other threads, such as [`spawn_blocking`](tokio::task::spawn_blocking) starts. That goes on after this has answered, and
    /// only a fence refuses what it writes.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Lost`] when the lease was lost before the work was done, also by work that ended too late.
    ///
    /// # Cancel safety
    ///
    /// As cancel safe as `work`. The lock stays held until the guard is released or dropped.
    pub async fn run<F: Future>(&self, work: F) -> Result<F::Output> {
        let mut work = pin!(work);
        let mut lost = pin!(self.lost());
        std::future::poll_fn(|context| {
            if lost.as_mut().poll(context).is_ready() || self.state() == LeaseState::Lost {
                return Poll::Ready(Err(self.lost_error()));
            }
            let output = std::task::ready!(work.as_mut().poll(context));
            Poll::Ready(if self.state() == LeaseState::Lost {
                Err(self.lost_error())
            } else {
                Ok(output)
            })
        })
        .await
    }

    /// Gives the lock back now, and says whether that worked: `Ok` means released.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Lost`]: it was not held any more, and nobody else's lease was touched.
    /// [`ErrorKind::Indeterminate`]: unknown; it is asked again in the background until the TTL has ended.
    ///
    /// # Cancel safety
    ///
    /// Once polled, the release goes on in the background when this is dropped; before that, dropping it drops the
    /// guard, which releases too.
    pub async fn release(self) -> Result<()> {
        self.end(How::Release).await
    }

    /// Lets the lease stand until its TTL ends: nothing renews or releases it any more, but whoever has its
    /// [owner id](Guard::owner) still can. One that was handed over by another's release a moment ago is renewed first, so that it
    /// stands for the whole TTL.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Lost`]: it was not held any more. Any other: that failed, and the lease is released, or where it was
    /// [taken up](crate::Locker::resume), or the runtime that kept it has ended, its TTL ends it.
    ///
    /// # Cancel safety
    ///
    /// Once polled it takes effect also when this is dropped; before that, dropping it drops the guard, which releases.
    pub async fn detach(self) -> Result<()> {
        self.hold.signal.let_stand();
        self.end(How::Detach).await
    }

    async fn end(mut self, how: How) -> Result<()> {
        let answer = match self.hold.kept.take().map(|kept| kept.end(how)) {
            Some(Ending::Here(errand)) => errand.await,
            Some(Ending::There(answer)) => answer.await.ok(),
            None => None,
        };
        answer.unwrap_or_else(|| match self.hold.signal.state() {
            LeaseState::Lost => Err(lost_error(self.name())),
            _ => Err(unkept(self.name())),
        })
    }

    fn lost_error(&self) -> Error {
        lost_error(self.name())
    }
}

impl Guard<FencingToken> {
    /// The fencing token: hand it to the resource with every access.
    pub fn token(&self) -> FencingToken {
        FencingToken::mint(&self.grant)
    }

    /// The id of the store that granted the token. Tokens of different stores cannot be compared.
    pub fn store_id(&self) -> StoreId {
        self.grant.store
    }

    /// What this holder shows to a resource that asks the store itself, such as a guarded transaction.
    pub fn claim(&self) -> Claim {
        let (name, owner) = (self.name().clone(), self.owner());
        Claim { name, owner, token: self.token(), store: self.store_id() }
    }

    /// Forgets the token. There is no way back.
    pub fn into_approximate(self) -> ApproximateGuard {
        Guard { grant: (), hold: self.hold }
    }
}

/// For calls that take a claim: hand them the guard itself.
impl From<&FencedGuard> for Claim {
    fn from(guard: &FencedGuard) -> Self {
        guard.claim()
    }
}

impl<T: Token> fmt::Debug for Guard<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Guard")
            .field("name", self.name())
            .field("token", &T::number(&self.grant))
            .field("state", &self.state())
            .finish_non_exhaustive()
    }
}

fn unkept(name: &LockName) -> Error {
    Error::new(
        ErrorKind::Indeterminate,
        format!(
            "the runtime that kept `{name}` has ended: the lock is free when its TTL ends, or sooner"
        ),
    )
}

pub(crate) fn lost_error(name: &LockName) -> Error {
    Error::new(
        ErrorKind::Lost,
        format!("the lease of `{name}` is lost: stop touching what it protects"),
    )
}
