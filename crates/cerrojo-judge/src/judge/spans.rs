//! Leases and beliefs as spans of time, for pictures.

use cerrojo::Share;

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
    /// What it takes of the lock.
    pub share: Share,
    /// The token of the grant, if it has one.
    pub token: Option<u64>,
    /// When it begins.
    pub at_ns: Nanos,
    /// When it ends. [`Nanos::MAX`]: never.
    pub until_ns: Nanos,
}

impl Span {
    /// The time as it was granted, and the time as a reader.
    pub(super) fn downgraded_at(self, at_ns: Nanos) -> Vec<Self> {
        if at_ns >= self.until_ns {
            return vec![self];
        }
        let reading = Self { share: Share::Shared, at_ns: at_ns.max(self.at_ns), ..self.clone() };
        let writing = (self.at_ns < at_ns).then_some(Self { until_ns: at_ns, ..self });
        writing.into_iter().chain([reading]).collect()
    }
}
