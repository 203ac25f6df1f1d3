//! The calls by which a [`Locker`] acquires, and their settings.

use std::{pin::Pin, sync::Arc};

use futures_util::TryFutureExt;

use super::{
    any_guard::run_and_release,
    arguments::{Arguments, IntoLockName, IntoTtl, share_setters},
    lead::lead,
    name_list::NameList,
};
use crate::{
    AcquireAll, AcquireAny, AfterTerm, BoundTo, Error, Guard, Leaders, LockName, Locker, Result,
    Ttl, Wait,
    spi::{Backend, TokenOf},
};
#[cfg(doc)]
use crate::{Deadline, ErrorKind};

impl<B: Backend> Locker<B> {
    /// Acquires `name`: await the returned value, or set a [`ttl`](Acquire::ttl) and a [`wait`](Acquire::wait) first.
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
    pub fn acquire<N>(&self, name: N) -> Acquire<'_, B>
    where
        N: TryInto<LockName>,
        N::Error: Into<Error>,
    {
        Acquire::new(self, name)
    }

    /// Acquires `name` only if it is free now. The same as `acquire(name).wait(Wait::No)`.
    ///
    /// If this locker is just releasing `name`, as for a dropped guard, the call first waits for that answer, for 5 s at most.
    ///
    /// # Errors
    ///
    /// As [`Locker::acquire`]; [`ErrorKind::Contended`] when it is not free.
    ///
    /// # Cancel safety
    ///
    /// As [`Locker::acquire`].
    pub fn try_acquire<N>(&self, name: N) -> Acquire<'_, B>
    where
        N: TryInto<LockName>,
        N::Error: Into<Error>,
    {
        self.acquire(name).wait(Wait::No)
    }

    /// Acquires `name`, [runs](Guard::run) `work` under the lock, and releases it. [`Acquire::with`] does the same with other settings.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> cerrojo::Result<()> {
    /// # let locks = cerrojo::Locker::new(cerrojo::backend::memory::Memory::new());
    /// let receipt = locks.with("invoices/42", async |guard| format!("paid under {}", guard.token())).await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// As [`Locker::acquire`]: the work has not begun. [`ErrorKind::Lost`] when the lease was lost before its release: the work
    /// may be done in part or in whole. A release without an answer is no error: it is retried in the background.
    ///
    /// # Cancel safety
    ///
    /// As cancel safe as `work`. The lock is released in the background, as after a panic.
    pub async fn with<T>(
        &self,
        name: impl IntoLockName,
        work: impl AsyncFnOnce(&Guard<TokenOf<B>>) -> T,
    ) -> Result<T> {
        Acquire::new(self, name).with(work).await
    }

    /// Acquires all of `names` or none: 1 to 1,000 names, with one deadline and one loss signal.
    ///
    /// The names are taken one after the other, ordered by their bytes. So callers with overlapping sets never deadlock, unless
    /// they hold other locks too. The earlier names are held while a later one is awaited.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> cerrojo::Result<()> {
    /// # let locks = cerrojo::Locker::new(cerrojo::backend::memory::Memory::new());
    /// let both = locks.acquire_all(["account/9", "account/7"]).await?;
    /// for guard in &both {
    ///     println!("{} under token {}", guard.name(), guard.token());
    /// }
    /// both.release().await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// As [`Locker::acquire`], for the name that failed. The names before it are released.
    ///
    /// # Cancel safety
    ///
    /// As [`Locker::acquire`]. The names that were taken are released in the background.
    pub fn acquire_all(
        &self,
        names: impl IntoIterator<Item: IntoLockName>,
    ) -> AcquireAll<'_, Guard<TokenOf<B>>> {
        AcquireAll::new(&self.core, Guard::new, NameList::ordered(names))
    }

    /// Acquires one of `names`, 1 to 1,000 of them: the first in this order that is free, or else the first that is granted.
    ///
    /// It waits in the queue of every name. Before it returns, it has left the other queues, and released a further grant.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> cerrojo::Result<()> {
    /// # let locks = cerrojo::Locker::new(cerrojo::backend::memory::Memory::new());
    /// let first = locks.acquire_any(["gpu/0", "gpu/1"]).await?;
    /// let second = locks.acquire_any(["gpu/0", "gpu/1"]).await?;
    /// assert_eq!([first.name().as_str(), second.name().as_str()], ["gpu/0", "gpu/1"]);
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Contended`] when all names were refused, with the reason for one of them. A name that is in use with
    /// another number of permits is asked again each second, unless all names are: that is [`ErrorKind::Invalid`].
    /// Any other error of [`Locker::acquire`] for one name ends the whole request.
    ///
    /// # Cancel safety
    ///
    /// As [`Locker::acquire`].
    pub fn acquire_any(
        &self,
        names: impl IntoIterator<Item: IntoLockName>,
    ) -> AcquireAny<'_, Guard<TokenOf<B>>> {
        AcquireAny::new(&self.core, Guard::new, NameList::of(names))
    }

    /// Stands for election as `candidate`, runs `work` during each term, and then stands again behind the other candidates.
    ///
    /// A term is an exclusive hold of `name`, and `work` gets its guard. The term ends when the work returns. It also ends when the
    /// lease is lost, and the work is [dropped](Guard::run) then. To stop standing, return
    /// [`ControlFlow::Break`](std::ops::ControlFlow::Break). The candidate keeps standing through outages of the store.
    ///
    /// ```
    /// # use std::ops::ControlFlow;
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> cerrojo::Result<()> {
    /// # let locks = cerrojo::Locker::new(cerrojo::backend::memory::Memory::new());
    /// let token = locks.lead("scheduler", "node-3", async |term| ControlFlow::Break(term.token())).await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Invalid`] and [`ErrorKind::Corrupt`] as [`Locker::acquire`]; `candidate` has at most 256 bytes.
    /// [`ErrorKind::Unavailable`] once the locker is closed. With a [`wait`](Acquire::wait), any error after that deadline.
    ///
    /// # Cancel safety
    ///
    /// As cancel safe as `work`. Dropping it resigns, or withdraws the candidate.
    pub async fn lead<A: AfterTerm>(
        &self,
        name: impl IntoLockName,
        candidate: impl Into<String>,
        work: impl AsyncFnMut(&Guard<TokenOf<B>>) -> A,
    ) -> Result<A::Output> {
        Acquire::new(self, name).lead(candidate, work).await
    }

    /// Follows who [leads](Locker::lead) `name`.
    pub fn leaders(&self, name: impl IntoLockName) -> Leaders {
        Leaders::new(Arc::clone(&self.core), name.into_lock_name())
    }
}

/// An acquisition that has not started yet: await it.
#[must_use = "nothing is acquired until this is awaited"]
#[derive(Debug)]
pub struct Acquire<'a, B> {
    locker: &'a Locker<B>,
    name: Result<LockName>,
    arguments: Arguments,
}

impl<'a, B: Backend> Acquire<'a, B> {
    fn new(locker: &'a Locker<B>, name: impl IntoLockName) -> Self {
        Self { locker, name: name.into_lock_name(), arguments: Arguments::default() }
    }

    /// The length of the lease, renewed at each third of it. Default: 30 s.
    ///
    /// After a crash, other clients wait this long. During an outage of the store, the holder may work for at most this
    /// long.
    pub fn ttl(self, ttl: Ttl) -> Self {
        // Not generic: released programs write `.ttl(length.try_into()?)`, which needs the type.
        self.ttl_of(ttl)
    }

    /// The same for a [`Duration`](std::time::Duration). A length out of range fails the acquisition, before any I/O.
    pub fn ttl_of(mut self, length: impl IntoTtl) -> Self {
        self.arguments.ttl = length.into_ttl();
        self
    }

    /// How long to wait: a [`Duration`](std::time::Duration) from now, a [`Deadline`], or a [`Wait`]. Default: [`Wait::Forever`].
    pub fn wait(mut self, wait: impl Into<Wait>) -> Self {
        self.arguments.wait = wait.into();
        self
    }

    /// The processes that must have ended before a store may pass the lease on early. Default: this process.
    pub fn bound_to(mut self, bound_to: BoundTo) -> Self {
        self.arguments.bound_to = bound_to;
        self
    }

    share_setters!();

    /// [`Locker::lead`](crate::Locker::lead) with these settings. Errors and cancel safety are the same.
    pub async fn lead<A: AfterTerm>(
        mut self,
        candidate: impl Into<String>,
        work: impl AsyncFnMut(&Guard<TokenOf<B>>) -> A,
    ) -> Result<A::Output> {
        self.arguments.label = Some(candidate.into());
        lead(&self.locker.core, Guard::new, self.name?, self.arguments, work).await
    }

    /// [`Locker::with`] with these settings.
    ///
    /// # Errors
    ///
    /// As [`Locker::with`].
    ///
    /// # Cancel safety
    ///
    /// As [`Locker::with`].
    pub async fn with<T>(self, work: impl AsyncFnOnce(&Guard<TokenOf<B>>) -> T) -> Result<T> {
        run_and_release(self.await?, work).await
    }
}

impl<'a, B: Backend> IntoFuture for Acquire<'a, B> {
    type Output = Result<Guard<TokenOf<B>>>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send + 'a>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.locker.core.acquire(self.name, self.arguments).map_ok(Guard::new))
    }
}
