//! The locker that most programs use, and the traits for "any fenced store" and "any approximate store".

use std::ops::Deref;

use crate::{
    Erased, FencedGuard, FencingToken, HolderInfo, IntoLockName, LockRequest, Locker, NoToken,
    Options, Result, Wait,
    spi::{Backend, Lease},
};

/// Any store that grants fencing tokens, for a generic function: `fn pay(locks: &Locker<impl FencedStore>)`.
#[diagnostic::on_unimplemented(message = "`{Self}` is not a store that grants fencing tokens")]
pub trait FencedStore: Backend<Lease: Lease<Token = FencingToken>> {}

impl<B: Backend<Lease: Lease<Token = FencingToken>>> FencedStore for B {}

/// Any store whose locks are approximate.
pub trait ApproximateStore: Backend<Lease: Lease<Token = NoToken>> {}

impl<B: Backend<Lease: Lease<Token = NoToken>>> ApproximateStore for B {}

/// A locker on any fenced store, for a field of a struct. Cheap to clone. It has all methods of [`Locker`].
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

    /// See [`Locker::acquire`], also for errors and cancel safety.
    pub fn acquire(&self, name: impl IntoLockName) -> LockRequest<'_, FencedGuard> {
        LockRequest::new(&self.0.core, FencedGuard::new, name)
    }

    /// See [`Locker::try_acquire`], also for errors and cancel safety.
    pub fn try_acquire(&self, name: impl IntoLockName) -> LockRequest<'_, FencedGuard> {
        self.acquire(name).wait(Wait::No)
    }

    /// See [`Locker::holder_of`], also for errors and cancel safety.
    pub async fn holder(&self, name: impl IntoLockName) -> Result<Option<HolderInfo>> {
        self.0.holder_of(name).await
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
