//! Where a waiting request stands: its place in the queue, and who keeps it out.

use cerrojo::{HolderInfo, LockName, WaiterInfo};

#[derive(Debug)]
pub(crate) struct WaitStatus {
    pub(crate) name: LockName,
    /// How many other names would do too.
    pub(crate) alternatives: usize,
    /// A holder has the request's identity, and no waiter has. So the answer may be on its way. But the request may also wait
    /// outside the queue, behind another `acquire` of its shell: those have one identity.
    pub(crate) may_be_granted: bool,
    /// The earliest holder.
    pub(crate) holder: Option<HolderInfo>,
    /// The earlier waiter that keeps the request out, if the holders would let it in.
    pub(crate) waiter: Option<WaiterInfo>,
    /// From 1. Unknown if the store has no queue, or keeps no identity.
    pub(crate) place: Option<usize>,
    /// How many wait for the name.
    pub(crate) waiting: Option<usize>,
}

impl WaitStatus {
    pub(crate) fn has_reason(&self) -> bool {
        self.holder.is_some() || self.waiter.is_some()
    }

    /// Whether it tells the same, apart from the times and from those who wait behind.
    pub(crate) fn is_like(&self, other: &Self) -> bool {
        let reason = |standing: &Self| match (&standing.waiter, &standing.holder) {
            (Some(waiter), _) => Some((waiter.id.clone(), None)),
            (None, holder) => {
                holder.as_ref().map(|holder| (holder.owner.clone(), holder.activity.clone()))
            }
        };
        (&self.name, self.place, reason(self)) == (&other.name, other.place, reason(other))
    }

    /// The name in backquotes.
    pub(crate) fn awaited(&self) -> String {
        match self.alternatives {
            0 => format!("`{}`", self.name),
            others => format!("`{}` or {others} more", self.name),
        }
    }

    pub(crate) fn place(&self) -> Option<String> {
        Some(format!("place {} of {}", self.place?, self.waiting?))
    }

    pub(crate) fn reason(&self) -> String {
        match (&self.waiter, &self.holder) {
            (Some(waiter), _) => format!("behind an earlier waiter: {waiter}"),
            (None, Some(holder)) => holder.to_string(),
            (None, None) => "which nobody holds now".to_owned(),
        }
    }
}
