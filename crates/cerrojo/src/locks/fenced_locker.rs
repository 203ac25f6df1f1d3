//! The locker that most programs use, and the traits for "any fenced store" and "any approximate store".

use std::ops::Deref;

use crate::{
    Erased, FencedGuard, FencingToken, HolderInfo, IntoLockName, LockRequest, Locker, NoToken,
    Options, Result, Wait,
    spi::{Backend, Lease},
};
#[cfg(doc)]
use crate::{Error, ErrorKind};

/// Acquires locks with fencing tokens, from any fenced store. Start with this locker.
///
/// Create one for the process, and clone it. It also has all methods of [`Locker`], such as [`with`](Locker::with) and
/// [`acquire_all`](Locker::acquire_all). Where one of those takes a `&LockName`, write `&"name".parse()?`.
///
/// ```
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> cerrojo::Result<()> {
/// use std::time::Duration;
///
/// let locks = cerrojo::FencedLocker::connect("memory:").await?;
/// let guard = locks.acquire("invoices/42").ttl(Duration::from_secs(10)).await?;
/// println!("token {}, {:?}", guard.token(), locks.holder("invoices/42").await?);
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
pub struct FencedLocker(Locker<Erased<FencingToken>>);

impl FencedLocker {
    /// A locker with default [`Options`]. Does no I/O.
    pub fn new(store: impl FencedStore) -> Self {
        Self::with_options(store, Options::default())
    }

    /// A locker with these options. Does no I/O.
    pub fn with_options(store: impl FencedStore, options: Options) -> Self {
        Self(Locker::with_options(Erased::new(store), options))
    }

    /// Acquires `name`: await the returned value, or set a [`ttl`](LockRequest::ttl) and a [`wait`](LockRequest::wait) first.
    ///
    /// By default the TTL is 30 s, and the call waits until it is granted or dropped. The lease is renewed in the
    /// background while the guard lives. Tasks of one process are served in order. The order between processes depends
    /// on the backend.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Contended`] when waiting was over, with [the holder](Error::holder) or [the waiter](Error::waiter) in the way, and at once if the caller
    /// [would wait for itself](crate#no-upgrade-no-re-entrancy);
    /// [`ErrorKind::Invalid`] for a bad name, before any I/O, and outside of a Tokio runtime;
    /// [`ErrorKind::Unavailable`], [`ErrorKind::Indeterminate`] or [`ErrorKind::Corrupt`] when the store fails. Nothing is
    /// held after an error, but after an indeterminate one the name may stay locked for a TTL.
    ///
    /// # Cancel safety
    ///
    /// May be dropped at any time: the waiter leaves the store's queue, and a grant that comes late is given back.
    ///
    /// Drop a future that you no longer poll. Until its deadline it keeps its place, and a lock that it is granted is renewed until
    /// the future is dropped.
    pub fn acquire(&self, name: impl IntoLockName) -> LockRequest<'_, FencedGuard> {
        LockRequest::new(&self.0.core, FencedGuard::new, name)
    }

    /// Acquires `name` only if it is free now. The same as `acquire(name).wait(Wait::No)`.
    ///
    /// If this locker is just releasing `name`, as for a dropped guard, the call first waits for that answer, for 5 s at most. So does
    /// a wait whose deadline passes in the locker's own queue. A `try_acquire` has no place in that queue, though. After you drop one, or
    /// its guard, a wait of less than a few round trips can still be refused.
    ///
    /// # Errors
    ///
    /// As [`FencedLocker::acquire`]; [`ErrorKind::Contended`] when it is not free.
    ///
    /// # Cancel safety
    ///
    /// As [`FencedLocker::acquire`].
    pub fn try_acquire(&self, name: impl IntoLockName) -> LockRequest<'_, FencedGuard> {
        self.acquire(name).wait(Wait::No)
    }

    /// The holder of `name`, or the earliest of several; `None` when the lock is free. See [`Locker::holders`] for errors and
    /// cancel safety.
    pub async fn holder(&self, name: impl IntoLockName) -> Result<Option<HolderInfo>> {
        self.0.holder(&name.into_lock_name()?).await
    }
}

impl Deref for FencedLocker {
    type Target = Locker<Erased<FencingToken>>;

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}

impl From<Locker<Erased<FencingToken>>> for FencedLocker {
    fn from(locker: Locker<Erased<FencingToken>>) -> Self {
        Self(locker)
    }
}

/// Any store that grants fencing tokens, for a generic function: `fn pay(locks: &Locker<impl FencedStore>)`.
#[diagnostic::on_unimplemented(message = "`{Self}` is not a store that grants fencing tokens")]
pub trait FencedStore: Backend<Lease: Lease<Token = FencingToken>> {}

impl<B: Backend<Lease: Lease<Token = FencingToken>>> FencedStore for B {}

/// Any store whose locks are approximate.
pub trait ApproximateStore: Backend<Lease: Lease<Token = NoToken>> {}

impl<B: Backend<Lease: Lease<Token = NoToken>>> ApproximateStore for B {}
