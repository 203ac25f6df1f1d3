//! The user's side of a grant.

use std::{fmt, future::Future, marker::PhantomData, pin::pin};

use super::self_wait::as_work_of;
#[cfg(doc)]
use crate::ErrorKind;
use crate::{
    Claim, FencingToken, LeaseState, LockName, LostSignal, NoToken, OwnerId, Result, Share,
    StoreId, Token, Ttl,
    clock::Instant,
    keeper::{Hold, lost_error},
    spi::typed_grant,
    values::presented::{PresentedGrant, PresentedToken},
};

/// A held lock. Dropping the guard releases the lock in the background.
///
/// A guard may be dropped anywhere: in or outside of a runtime, during a panic, after shutdown. When the runtime ends, as `main`
/// returns, the program waits up to 2 s for the releases. Only a program that is killed, or calls [`std::process::exit`], leaves
/// its locks to their TTL. Locks are [not re-entrant](crate#no-upgrade-no-re-entrancy).
///
/// In a forked child, a guard of the parent neither renews nor releases. It may look held until its validity ends.
#[must_use = "dropping the guard releases the lock"]
#[clippy::has_significant_drop]
pub struct Guard<T: Token> {
    pub(super) hold: Hold,
    kind: PhantomData<T>,
}

/// A held lock with a fencing token: for correctness, together with a [fence](crate::fence) at the resource.
pub type FencedGuard = Guard<FencingToken>;

/// A held lock without a token: for efficiency. Two holders at once are possible, if rare.
pub type ApproximateGuard = Guard<NoToken>;

impl<T: Token> Guard<T> {
    /// `T` must be the token type of the backend that granted the hold, or [`NoToken`].
    pub(crate) fn new(hold: Hold) -> Self {
        Self { hold, kind: PhantomData }
    }

    fn grant(&self) -> T::Grant {
        typed_grant::<T>(self.hold.grant)
    }

    /// The name of the lock.
    pub fn name(&self) -> &LockName {
        self.hold.signal.name()
    }

    /// The owner id, a secret. With it [`Locker::resume`](crate::Locker::resume) and [`Locker::release`](crate::Locker::release)
    /// act on the lease from anywhere.
    ///
    /// Another process may rely on the lease from then on. So once the guard has reported a break, only
    /// [`release`](Guard::release) frees the lock early, and dropping the guard does not.
    pub fn owner(&self) -> OwnerId {
        self.hold.signal.give_out_owner()
    }

    /// Whether the lease is lost, and another process may still rely on it.
    #[cfg(feature = "blocking")]
    pub(super) fn is_left_to_others(&self) -> bool {
        self.state() == LeaseState::Lost && self.hold.signal.is_given_out()
    }

    /// What the hold takes of its name. A downgrade by another locker shows at the next renewal.
    pub fn share(&self) -> Share {
        self.hold.signal.share()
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

    /// How long the lease may be acted on unless renewed again; zero once lost.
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
    /// The clock is read before every poll of the work, so it is never polled after the end of validity. Two things
    /// cannot be stopped: a poll that runs on past it, and work on other threads, such as
    /// [`spawn_blocking`](tokio::task::spawn_blocking) starts. Such work continues after this returns, and only a fence
    /// refuses what it writes.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Lost`] when the lease was lost before the work was done, also by work that ended too late.
    ///
    /// # Cancel safety
    ///
    /// As cancel safe as `work`. The lock stays held until the guard is released or dropped.
    pub async fn run<F: Future>(&self, work: F) -> Result<F::Output> {
        run_until_lost(&self.hold.signal, work).await
    }

    /// Goes from writing to reading in one step: no other writer comes in between. The token stays the same.
    ///
    /// The readers at the head of the queue enter. For a reader this changes nothing.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Lost`] when the lease is lost, and [`ErrorKind::Invalid`] for permits or a store without readers. After any
    /// other error readers may have entered or not: **do not write any more**. The guard reads then, and the call may be repeated.
    ///
    /// # Cancel safety
    ///
    /// When dropped, it may or may not take effect, as after an error.
    pub async fn downgrade(&mut self) -> Result<()> {
        self.hold.downgrade().await
    }

    /// Releases the lock and waits for the store's answer.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Lost`]: it was not held any more, or the store was replaced. Nobody else's lease was touched.
    /// [`ErrorKind::Indeterminate`]: unknown; the release is retried in the background until the TTL has ended. The runtime
    /// that acquired the lock makes the release. A caller on another runtime gets this error after 6 s if that one is idle.
    ///
    /// # Cancel safety
    ///
    /// Once polled, the release goes on in the background when this is dropped; before that, dropping it drops the
    /// guard, which releases too.
    pub async fn release(self) -> Result<()> {
        self.hold.end().await
    }

    /// Leaves the lease in the store until its TTL ends. This process no longer renews or releases it, but any process with the
    /// [owner id](Guard::owner) can.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Lost`]: it was not held any more.
    /// [`ErrorKind::Indeterminate`]: unknown; the detach is retried in the background while the lease is valid, and
    /// [`Locker::close`](crate::Locker::close) waits for that. A failed detach does not release the lease. To give it up,
    /// [release it by its owner id](crate::Locker::release).
    ///
    /// # Cancel safety
    ///
    /// Once polled it takes effect also when this is dropped; before that, dropping it drops the guard, which releases.
    pub async fn detach(self) -> Result<()> {
        self.hold.signal.mark_detached();
        self.hold.end().await
    }
}

impl Guard<FencingToken> {
    /// The fencing token: hand it to the resource with every access.
    pub fn token(&self) -> FencingToken {
        FencingToken::mint(&self.grant())
    }

    /// The id of the store that granted the token. Tokens of different stores cannot be compared.
    pub fn store_id(&self) -> StoreId {
        self.grant().store
    }

    /// The holder's proof of its grant, for a resource that asks the store itself, such as a guarded transaction.
    ///
    /// It has the owner id, and so gives that out as [`owner`](Guard::owner) does.
    pub fn claim(&self) -> Claim {
        let (name, owner) = (self.name().clone(), self.owner());
        Claim { name, owner, token: self.token(), store: self.store_id(), share: self.share() }
    }

    /// Forgets the token. There is no way back.
    pub fn into_approximate(self) -> ApproximateGuard {
        Guard::new(self.hold)
    }
}

/// For calls that take a claim: hand them the guard itself.
impl From<&FencedGuard> for Claim {
    fn from(guard: &FencedGuard) -> Self {
        guard.claim()
    }
}

/// For fences: hand them the guard itself.
impl From<&FencedGuard> for PresentedGrant {
    fn from(guard: &FencedGuard) -> Self {
        (guard, guard.store_id()).into()
    }
}

impl From<&FencedGuard> for PresentedToken {
    fn from(guard: &FencedGuard) -> Self {
        Self::of_hold(guard.token(), guard.share())
    }
}

impl<T: Token> fmt::Debug for Guard<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Guard")
            .field("name", self.name())
            .field("token", &T::number(&self.grant()))
            .field("state", &self.state())
            .finish_non_exhaustive()
    }
}

/// See [`Guard::run`].
pub(super) async fn run_until_lost<F: Future>(signal: &LostSignal, work: F) -> Result<F::Output> {
    run_until_any_is_lost(std::slice::from_ref(signal), signal.lost(), work).await
}

/// Counts the end of a call of `run` when it is dropped.
struct Runs<'a>(&'a [LostSignal]);

impl Drop for Runs<'_> {
    fn drop(&mut self) {
        self.0.iter().for_each(|signal| signal.count_run(false));
    }
}

/// `lost` is ready when one of `signals` is lost, and so wakes the task.
pub(super) async fn run_until_any_is_lost<F: Future>(
    signals: &[LostSignal],
    lost: impl Future<Output = ()>,
    work: F,
) -> Result<F::Output> {
    let (mut work, mut lost) = (pin!(work), pin!(lost));
    signals.iter().for_each(|signal| signal.count_run(true));
    let _ends = Runs(signals);
    let check = || signals.iter().try_for_each(check_not_lost);
    std::future::poll_fn(|context| {
        // A loss is final, so the check fails whenever this is ready.
        let _ = lost.as_mut().poll(context);
        check()?;
        let polled = as_work_of(signals, || work.as_mut().poll(context));
        polled.map(|output| check().map(|()| output))
    })
    .await
}

pub(super) fn check_not_lost(signal: &LostSignal) -> Result<()> {
    if signal.state() == LeaseState::Lost { Err(lost_error(signal.name())) } else { Ok(()) }
}

/// Lets fences take a reference to any type that dereferences to a [`FencedGuard`], or to the type after `as`.
macro_rules! from_borrowed_guard {
    ($guard:ty: $($proof:ty),*) => {
        from_borrowed_guard!($guard as $crate::FencedGuard: $($proof),*);
    };
    ($guard:ty as $target:ty: $($proof:ty),*) => {$(
        impl From<&$guard> for $proof {
            fn from(guard: &$guard) -> Self {
                Self::from(guard as &$target)
            }
        }
    )*};
}

pub(super) use from_borrowed_guard;

// Inside of `with`, `guard` is a reference already.
from_borrowed_guard!(&FencedGuard: Claim, PresentedGrant, PresentedToken);
