//! Leases and beliefs as spans of time, for pictures.

use crate::history::Nanos;

/// One owner's time with one lock.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Span {
    /// The lock.
    pub name: String,
    /// The client that acquired the lease, or that is sure.
    pub client: String,
    /// The acquisition.
    pub owner: String,
    /// The token of the grant, if it has one.
    pub token: Option<u64>,
    /// When it begins.
    pub at_ns: Nanos,
    /// When it ends. [`Nanos::MAX`]: never.
    pub until_ns: Nanos,
}
