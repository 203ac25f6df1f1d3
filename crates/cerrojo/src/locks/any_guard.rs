//! Guards of either kind.

use std::time::Duration;

use super::guard::run_until_lost;
use crate::{
    ApproximateGuard, Error, ErrorKind, FencedGuard, FencingToken, Guard, Instant, LeaseState,
    LockName, LostSignal, OwnerId, Result, Share, StoreId, Token, Ttl, keeper::Hold,
};

/// Defines methods that call the method of the same name on the value in either variant.
macro_rules! forward {
    ($to:ident: $(fn $name:ident($($argument:ident: $type:ty),*) -> $output:ty;)*) => {$(
        #[doc = concat!("See [`", stringify!($to), "::", stringify!($name), "`].")]
        #[must_use]
        pub fn $name(&self, $($argument: $type),*) -> $output {
            match self {
                Self::Fenced(inner) => inner.$name($($argument),*),
                Self::Approximate(inner) => inner.$name($($argument),*),
            }
        }
    )*};
    ($to:ident: $(async fn $name:ident($($argument:ident: $type:ty),*) $(-> $output:ty)?;)*) => {$(
        #[doc = concat!("See [`", stringify!($to), "::", stringify!($name), "`], also for errors and cancel safety.")]
        pub async fn $name(&self, $($argument: $type),*) $(-> $output)? {
            match self {
                Self::Fenced(inner) => inner.$name($($argument),*).await,
                Self::Approximate(inner) => inner.$name($($argument),*).await,
            }
        }
    )*};
}

pub(super) use forward;

/// A held lock of an [`AnyLocker`](crate::AnyLocker). Its variant says which promise the store makes.
///
/// A fence does not take it: match on it, or call [`into_fenced`](Self::into_fenced).
///
/// ```compile_fail,E0277
/// fn write(file: cerrojo::fence::file::FencedFile, guard: cerrojo::AnyGuard) {
///     file.under(&guard);
/// }
/// ```
#[must_use = "dropping the guard releases the lock"]
#[derive(Debug)]
pub enum AnyGuard {
    /// For correctness: it has a fencing token.
    Fenced(FencedGuard),
    /// For efficiency: there may be two holders at times.
    Approximate(ApproximateGuard),
}

impl AnyGuard {
    pub(super) fn new(hold: Hold) -> Self {
        match hold.grant {
            Some(_) => Self::Fenced(Guard::new(hold)),
            None => Self::Approximate(Guard::new(hold)),
        }
    }

    forward! { Guard:
        fn name() -> &LockName;
        fn owner() -> OwnerId;
        fn share() -> Share;
        fn state() -> LeaseState;
        fn valid_until() -> Option<Instant>;
        fn ttl() -> Ttl;
        fn remaining() -> Duration;
        fn renewals() -> u64;
        fn signal() -> LostSignal;
    }

    forward! { Guard:
        async fn lost();
    }

    /// The fencing token; `None` from an approximate store.
    #[must_use]
    pub fn token(&self) -> Option<FencingToken> {
        self.as_fenced().map(Guard::token)
    }

    /// The id of the store that granted the token; `None` from an approximate store.
    #[must_use]
    pub fn store_id(&self) -> Option<StoreId> {
        self.as_fenced().map(Guard::store_id)
    }

    /// The guard with its token; `None` from an approximate store.
    #[must_use]
    pub fn as_fenced(&self) -> Option<&FencedGuard> {
        match self {
            Self::Fenced(guard) => Some(guard),
            Self::Approximate(_) => None,
        }
    }

    /// The guard with its token.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Invalid`] from an approximate store. The lock is released then.
    pub fn into_fenced(self) -> Result<FencedGuard> {
        match self {
            Self::Fenced(guard) => Ok(guard),
            Self::Approximate(_) => Err(not_fenced()),
        }
    }

    /// Forgets the token, if there is one.
    pub fn into_approximate(self) -> ApproximateGuard {
        match self {
            Self::Fenced(guard) => guard.into_approximate(),
            Self::Approximate(guard) => guard,
        }
    }

    /// See [`Guard::run`], also for errors and cancel safety.
    pub async fn run<F: Future>(&self, work: F) -> Result<F::Output> {
        run_until_lost(&self.signal(), work).await
    }

    /// See [`Guard::downgrade`], also for errors and cancel safety.
    pub async fn downgrade(&mut self) -> Result<()> {
        match self {
            Self::Fenced(guard) => guard.downgrade().await,
            Self::Approximate(guard) => guard.downgrade().await,
        }
    }

    /// See [`Guard::release`], also for errors and cancel safety.
    pub async fn release(self) -> Result<()> {
        self.into_approximate().release().await
    }

    /// See [`Guard::detach`], also for errors and cancel safety.
    pub async fn detach(self) -> Result<()> {
        self.into_approximate().detach().await
    }
}

/// A [`Guard`] of either kind, or an [`AnyGuard`].
pub trait LockGuard: Send + Sync + 'static {
    /// See [`Guard::signal`].
    fn lost_signal(&self) -> LostSignal;

    /// Forgets the token, if there is one.
    fn without_token(self) -> ApproximateGuard;
}

impl<T: Token> LockGuard for Guard<T> {
    fn lost_signal(&self) -> LostSignal {
        self.signal()
    }

    fn without_token(self) -> ApproximateGuard {
        Guard::new(self.hold)
    }
}

impl LockGuard for AnyGuard {
    fn lost_signal(&self) -> LostSignal {
        self.signal()
    }

    fn without_token(self) -> ApproximateGuard {
        self.into_approximate()
    }
}

/// The part of [`Locker::with`](crate::Locker::with) after the grant.
pub(super) async fn run_and_release<G: LockGuard, T>(
    guard: G,
    work: impl AsyncFnOnce(&G) -> T,
) -> Result<T> {
    let output = run_until_lost(&guard.lost_signal(), work(&guard)).await?;
    unless_lost(guard.without_token().release().await, output)
}

/// Work that was done under a valid lease has succeeded, also when its release gets no answer.
pub(super) fn unless_lost<T>(released: Result<()>, output: T) -> Result<T> {
    match released {
        Err(error) if error.kind() == ErrorKind::Lost => Err(error),
        _ => Ok(output),
    }
}

pub(super) fn not_fenced() -> Error {
    let message = "this store is approximate and has no fencing tokens: use a fenced store, such as local:, postgres:, etcd: or zookeeper:";
    Error::new(ErrorKind::Invalid, message)
}
