//! Obtains leases, renews them, declares their loss and releases them.
//!
//! Only this module renews a lease or decides that it is lost. A lease is lost when the store says so, its session ends, another store
//! answers at the same address, or its validity ends. A failed call has an unknown outcome, and the keeper retries it. A backend
//! retries only within one call, or to keep its own connections and sessions.
//!
//! The caller's own task acquires and releases. One task, the keeper's, renews all leases of a locker, each when it is due.
//!
//! Four types make one held lease. The guard has a `Hold`, which points to the `LeaseRecord` that it shares with the keeper's task.
//! The record has the backend's lease (in `Kept`) while no task uses it, and the `Published` status, which guards and signals read.
//!
//! Read `acquisition`, `hold`, `record`, `renewal` and `release`, in this order. `series` explains how a lease goes from one task to the next.

mod acquisition;
mod calls;
pub(crate) mod delegation;
mod hold;
pub(crate) mod inbox;
mod inline_task;
pub(crate) mod queue;
mod record;
mod release;
mod renewal;
mod schedule;
mod series;
mod shared;
mod shutdown;
pub(crate) mod status;
pub mod watched;

pub(crate) use self::{
    acquisition::{Acquisition, Awaited, Start, explained},
    calls::{did_nothing, limited, lost_error},
    hold::Hold,
    shared::{Settings, Shared},
};

#[cfg(test)]
mod tests;
