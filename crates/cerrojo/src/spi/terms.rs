//! The part of a lease that is the same in every store that ends leases by their TTL.

use std::num::NonZeroU64;

use super::{Request, not_held};
use crate::{Error, ErrorKind, LockName, OwnerId, Result, Share, Ttl, clock::Instant};

/// The lock, the owner and the current TTL of a lease.
#[derive(Debug)]
pub(crate) struct Terms {
    pub(crate) name: LockName,
    pub(crate) owner: OwnerId,
    /// The TTL that was asked for. Each renewal sets it.
    pub(crate) ttl: Ttl,
    /// The TTL that runs now. After a hand-over it is shorter, until the first renewal.
    pub(crate) current_ttl: Ttl,
    pub(crate) counted_from: Instant,
    /// The share that the store reported last.
    pub(crate) share: Share,
}

impl Terms {
    pub(crate) fn new(name: &LockName, owner: OwnerId, ttl: Ttl, counted_from: Instant) -> Self {
        Self {
            name: name.clone(),
            owner,
            ttl,
            current_ttl: ttl,
            counted_from,
            share: Share::Exclusive,
        }
    }

    /// The terms of a request that was sent at `sent` and granted.
    pub(crate) fn granted(request: &Request, sent: Instant) -> Self {
        Self {
            share: request.share(),
            ..Self::new(request.name(), request.owner(), request.ttl(), sent)
        }
    }

    /// Records a renewal that was sent at `sent`.
    pub(crate) fn renewed(&mut self, sent: Instant) {
        (self.counted_from, self.current_ttl) = (sent, self.ttl);
    }
}

/// Implements the methods of [`Lease`](crate::spi::Lease) that only read the field `terms`.
macro_rules! methods_from_terms {
    () => {
        fn owner(&self) -> $crate::OwnerId {
            self.terms.owner
        }

        fn counted_from(&self) -> $crate::Instant {
            self.terms.counted_from
        }

        #[allow(clippy::misnamed_getters, reason = "validity follows the TTL that runs")]
        fn ttl(&self) -> $crate::Ttl {
            self.terms.current_ttl
        }

        fn share(&self) -> $crate::Share {
            self.terms.share
        }

        fn is_provisional(&self) -> bool {
            self.terms.current_ttl < self.terms.ttl
        }

        fn ends_by_itself(&self) -> bool {
            true
        }
    };
}
pub(crate) use methods_from_terms;

/// [`Lease::pass`](crate::spi::Lease::pass) for a lease that has reserved the next `left` numbers after its token.
pub(crate) fn take_reserved(token: &mut NonZeroU64, left: &mut u8) -> bool {
    let Some(fewer) = left.checked_sub(1) else { return false };
    (*token, *left) = (token.saturating_add(1), fewer);
    true
}

/// The error for a lease that was handed over, and whose first renewal has failed.
pub(crate) fn unconfirmed(name: &LockName, kind: ErrorKind, cause: Error) -> Error {
    let message = format!("`{name}` was handed over, but did not get its whole TTL");
    Error::new(kind, message).with_source(cause)
}

/// The result of a release: an error unless the owner held the lock.
pub(crate) fn lost_unless(was_held: bool, name: &LockName) -> Result<()> {
    if was_held { Ok(()) } else { Err(not_held(name)) }
}
