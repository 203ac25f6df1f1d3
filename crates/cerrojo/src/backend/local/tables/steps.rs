//! The parameters and results of the steps that exclusive leases and shares have in common.

use std::{num::NonZeroU64, sync::Arc};

use super::waiters::Peer;
use crate::{
    LockName, OwnerId, Share,
    backend::local::error::{LocalError, Outcome},
};

/// The parameters of an acquire.
#[derive(Clone, Debug)]
pub(crate) struct AcquireStep {
    pub(crate) name: LockName,
    pub(crate) owner: OwnerId,
    pub(crate) share: Share,
    pub(crate) ttl_ns: u64,
    pub(crate) identity: Arc<str>,
    pub(crate) proof: Option<Arc<str>>,
    /// The waiting process, if the request waits.
    pub(crate) queued: Option<Peer>,
}

/// A granted lease.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Granted {
    pub(crate) token: NonZeroU64,
    /// When it ends. Each renewal raises it, so it tells one state of the lease from another.
    pub(crate) ends: u64,
    pub(crate) share: Share,
}

/// The result of a release that names the end that it has read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Ended {
    Done,
    /// The lease was renewed since, and now has this end.
    Renewed(u64),
    /// The lease that was meant has gone.
    Gone,
}

impl Granted {
    pub(super) fn read(token: i64, ends: u64, share: Share) -> Outcome<Self> {
        let number = u64::try_from(token).ok().and_then(NonZeroU64::new);
        let token = number.ok_or_else(|| LocalError::LeaseRow(format!("token {token}")))?;
        Ok(Self { token, ends, share })
    }
}
