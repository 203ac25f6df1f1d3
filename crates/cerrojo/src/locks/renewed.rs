//! The result of a renewal by owner id.

use std::{fmt, time::Duration};

use super::any_guard::forward;
use crate::{
    FencingToken, NoToken, Share, StoreId, Token, Ttl,
    clock::Instant,
    spi::{BoxLease, typed_grant},
};

/// A lease that was [renewed by its owner id](crate::Locker::renew). Dropping this changes nothing.
pub struct Renewed<T: Token> {
    grant: T::Grant,
    ttl: Ttl,
    share: Share,
    valid_until: Instant,
    version: Option<u64>,
}

impl<T: Token> Renewed<T> {
    pub(crate) fn new(lease: &BoxLease, valid_until: Instant) -> Self {
        let (grant, ttl, share) = (typed_grant::<T>(lease.grant()), lease.ttl(), lease.share());
        Self { grant, ttl, share, valid_until, version: lease.version() }
    }

    /// The lease's state after this renewal, for [`Locker::release_version`](crate::Locker::release_version). `None`: the store
    /// has no number for it.
    #[must_use]
    pub fn version(&self) -> Option<u64> {
        self.version
    }

    /// What the lease takes of its name.
    #[must_use]
    pub fn share(&self) -> Share {
        self.share
    }

    /// The TTL that the store granted, which may be longer than the one asked for.
    #[must_use]
    pub fn ttl(&self) -> Ttl {
        self.ttl
    }

    /// Until when the lease may be acted on at least, unless it is renewed again.
    #[must_use]
    pub fn valid_until(&self) -> Instant {
        self.valid_until
    }

    /// How long the lease may be acted on at least, unless it is renewed again.
    #[must_use]
    pub fn remaining(&self) -> Duration {
        self.valid_until.remaining()
    }
}

impl Renewed<FencingToken> {
    /// The fencing token that the lease was granted with.
    #[must_use]
    pub fn token(&self) -> FencingToken {
        FencingToken::mint(&self.grant)
    }

    /// The id of the store that granted the token.
    #[must_use]
    pub fn store_id(&self) -> StoreId {
        self.grant.store
    }
}

impl<T: Token> fmt::Debug for Renewed<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Renewed")
            .field("token", &T::number(&self.grant))
            .field("valid_until", &self.valid_until)
            .finish()
    }
}

/// A lease that an [`AnyLocker`](crate::AnyLocker) has renewed by its owner id.
#[derive(Debug)]
pub enum AnyRenewed {
    /// From a fenced store.
    Fenced(Renewed<FencingToken>),
    /// From an approximate store.
    Approximate(Renewed<NoToken>),
}

impl AnyRenewed {
    forward! { Renewed:
        fn ttl() -> Ttl;
        fn version() -> Option<u64>;
        fn share() -> Share;
        fn valid_until() -> Instant;
        fn remaining() -> Duration;
    }

    /// The fencing token; `None` from an approximate store.
    #[must_use]
    pub fn token(&self) -> Option<FencingToken> {
        self.as_fenced().map(Renewed::token)
    }

    /// The id of the store that granted the token; `None` from an approximate store.
    #[must_use]
    pub fn store_id(&self) -> Option<StoreId> {
        self.as_fenced().map(Renewed::store_id)
    }

    fn as_fenced(&self) -> Option<&Renewed<FencingToken>> {
        match self {
            Self::Fenced(renewed) => Some(renewed),
            Self::Approximate(_) => None,
        }
    }
}
