//! One grant of a store.

use std::{fmt::Debug, time::Duration};

use super::Request;
use crate::{Error, ErrorKind, LockName, OwnerId, Result, Share, Token, Ttl, clock::Instant};

/// One grant. Owns whatever keeps it alive: a connection, a session, an owner id.
pub trait Lease: Debug + Send + 'static {
    /// [`FencingToken`](crate::FencingToken) or [`NoToken`](crate::NoToken).
    type Token: Token;

    /// The request's owner. If the backend made several attempts, the owner of the last one.
    fn owner(&self) -> OwnerId;

    /// For a fenced lock, the grant's number and the store's id. The core mints the token from them.
    fn grant(&self) -> <Self::Token as Token>::Grant;

    /// An instant certainly not later than the moment at which the store began the present TTL.
    ///
    /// For our own request: just before it left. For a grant that another client's release handed to us: just
    /// before the last request of this waiter left that the store answered "still waiting", never
    /// the arrival of the news.
    fn counted_from(&self) -> Instant;

    /// The TTL that the store granted, not the one asked for.
    fn ttl(&self) -> Ttl;

    /// What the lease takes of its name, by the store's last answer. So a renewal finds a downgrade. Default: all of it.
    fn share(&self) -> Share {
        Share::Exclusive
    }

    /// A number for the lease's state by the store's last answer, for [`Backend::release_version`](super::Backend::release_version).
    /// Each renewal by the owner id changes it, and it is never 0. Default: `None`, the store has no such number.
    fn version(&self) -> Option<u64> {
        None
    }

    /// Whether the present TTL is a short one, to begin with: a grant that another client's release handed over. The
    /// first renewal sets the full TTL, and is answered before the caller gets its guard.
    fn is_provisional(&self) -> bool {
        false
    }

    /// Whether the store ends the lease one TTL after its last renewal, whatever this process does. If so, the keeper sends no
    /// release after the validity has ended: another process may have renewed for the same owner. Default: false, as for a lease
    /// in a shared session, which the keeper then [abandons](Lease::abandon).
    fn ends_by_itself(&self) -> bool {
        false
    }

    /// Whether a resume or renewal has taken the lease from another user of the owner id, whose validity may still run. If so, the
    /// keeper drops a lost lease without [abandoning](Lease::abandon) it, and the backend must end it when that validity and its own TTL are over.
    /// Default: false, which is right for a lease that [ends by itself](Lease::ends_by_itself).
    fn is_promised(&self) -> bool {
        false
    }

    /// For a lease whose TTL pauses while the machine is suspended: the value of [`clock::suspended`](crate::clock::suspended) at
    /// [`counted_from`](Lease::counted_from). Default: `None`, the TTL runs on.
    fn suspended(&self) -> Option<Duration> {
        None
    }

    /// For how long from [`counted_from`](Lease::counted_from) on the store certainly keeps the lease: the TTL, or less where a renewal that
    /// the store has answered may yet be forgotten.
    fn certain_for(&self) -> Duration {
        self.ttl().get()
    }

    /// Resets the TTL, if the lease is still this owner's.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Lost`] when the store says that it is not, and [`ErrorKind::Corrupt`] when another store answers: both are a
    /// final loss. Every other error is unknown.
    ///
    /// # Cancel safety
    ///
    /// May be dropped at any await.
    fn renew(&mut self) -> impl Future<Output = Result<()>> + Send;

    /// Releases the lease, if it is still this owner's. May be called twice.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Lost`] when it was not held any more, and [`ErrorKind::Corrupt`] when another store answers: both are a
    /// loss. Every other error is unknown.
    ///
    /// # Cancel safety
    ///
    /// May be dropped at any await.
    fn release(&mut self) -> impl Future<Output = Result<()>> + Send;

    /// [`Lease::release`] for a lease whose owner id no user has seen, so that no other process can have renewed it.
    ///
    /// # Errors
    ///
    /// As [`Lease::release`].
    ///
    /// # Cancel safety
    ///
    /// May be dropped at any await.
    fn release_private(&mut self) -> impl Future<Output = Result<()>> + Send {
        self.release()
    }

    /// Gives the lease to one of its request's [successors](Request::successors), without a call. The store sees no change.
    ///
    /// After true, a fenced lease's [`grant`](Lease::grant) has a greater number. The store must have reserved that number for this
    /// lease, as durably as a grant: every later grant of the name has a greater one. Default: true only for an approximate lease.
    fn pass(&mut self) -> bool {
        Self::Token::grant(None).is_some()
    }

    /// [`Lease::release_private`], in a step that may also put `next` at the back of the queue. `next` is an exclusive request for the
    /// same name with the same TTL.
    ///
    /// True: nobody else waited, and this value is now the lease of `next`, with its whole TTL. After any other result the core calls
    /// [`Backend::acquire`](super::Backend::acquire) with `next`, which finds its place or its grant. Default: it only releases.
    ///
    /// # Errors
    ///
    /// As [`Lease::release`]. This value is then still the old lease.
    ///
    /// # Cancel safety
    ///
    /// May be dropped at any await.
    fn swap(&mut self, _next: &Request) -> impl Future<Output = Result<bool>> + Send {
        async { self.release_private().await.map(|()| false) }
    }

    /// Releases a lost lease, unless it has changed since the store's last answer. Another process may have renewed it for the
    /// same owner.
    ///
    /// # Errors
    ///
    /// As [`Lease::release`]; the outcome is not asked for again.
    ///
    /// # Cancel safety
    ///
    /// May be dropped at any await.
    fn abandon(&mut self) -> impl Future<Output = Result<()>> + Send {
        self.release()
    }

    /// Whether the lease is as the store's last answer has left it: no other process has renewed it since. Default: true.
    ///
    /// # Errors
    ///
    /// When the store could not be asked.
    ///
    /// # Cancel safety
    ///
    /// May be dropped at any await.
    fn is_unchanged(&mut self) -> impl Future<Output = Result<bool>> + Send {
        std::future::ready(Ok(true))
    }

    /// Makes the lease independent of this process: it lasts for one TTL from now, and no longer. Default: nothing, which is
    /// right if a lease depends on neither a session nor a process.
    ///
    /// # Errors
    ///
    /// As [`Lease::renew`]. After an unknown outcome it is called again while the lease is valid, so the lease must stay.
    ///
    /// # Cancel safety
    ///
    /// When dropped, it may or may not take effect.
    fn detach(&mut self) -> impl Future<Output = Result<()>> + Send {
        std::future::ready(Ok(()))
    }

    /// Ready when the store itself reports that the lease has ended, such as by its session's end.
    ///
    /// # Cancel safety
    ///
    /// May be dropped at any await.
    fn ended(&mut self) -> impl Future<Output = ()> + Send {
        std::future::pending()
    }

    /// Whether [`ended`](Lease::ended) can ever be ready. If not, the keeper does not listen. Default: true unless the future of
    /// `ended` has no size, as the default one.
    fn may_end(&mut self) -> bool {
        size_of_val(&self.ended()) > 0
    }
}

/// The error for an owner that does not hold the lock.
#[must_use]
pub fn not_held(name: &LockName) -> Error {
    Error::new(ErrorKind::Lost, format!("`{name}` is not held by this owner any more"))
}
