//! A holder's proof of its grant, for a resource that asks the store itself.

use crate::{FencingToken, LockName, OwnerId, Share, StoreId};

/// A fenced grant with its lock name and owner: [`FencedGuard::claim`](crate::FencedGuard::claim).
///
/// `Debug` shows only the beginning of the owner id.
#[non_exhaustive]
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Claim {
    /// The name of the lock.
    pub name: LockName,
    /// The owner id. A secret.
    pub owner: OwnerId,
    /// The fencing token.
    pub token: FencingToken,
    /// The store that granted the token.
    pub store: StoreId,
    /// What the hold takes of the name.
    pub share: Share,
}
