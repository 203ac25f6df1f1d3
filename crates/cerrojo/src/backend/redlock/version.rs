//! Which version of a lease a request means: each renewal makes a new one.

use std::sync::Arc;

use crate::OwnerId;

/// The id of the latest renewal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Version(Arc<[u8]>);

/// The version that a release applies to.
#[derive(Clone, Debug)]
pub(super) enum VersionMatch {
    /// Any version: no other process knows the owner.
    Any,
    /// The current version, starting from the last known one. A late request does nothing to a newer version.
    Latest(Version),
    /// Only this version.
    LockState(Version),
}

impl Version {
    /// The grant itself.
    pub(super) fn first() -> Self {
        Self(Arc::from(*b"-"))
    }

    /// The next renewal, on all nodes.
    pub(super) fn next() -> Self {
        Self(Arc::from(OwnerId::random().to_hex().into_bytes()))
    }

    pub(super) fn as_bytes(&self) -> &[u8] {
        &self.0
    }
}

impl VersionMatch {
    pub(super) fn version(&self) -> &[u8] {
        match self {
            Self::Any => b"",
            Self::Latest(version) | Self::LockState(version) => version.as_bytes(),
        }
    }

    pub(super) fn is_latest(&self) -> bool {
        matches!(self, Self::Latest(_))
    }
}
