//! Obtains leases, renews them, declares their loss and releases them.
//!
//! Only this room renews a lease or decides that it is lost. A lease is held, at risk (a renewal has failed, but the validity still
//! runs), lost or released. A failed call has an unknown outcome and is retried. A lease is lost when the store says so, its session
//! ends, another store answers at the same address, or its validity ends.
//!
//! The caller's own task acquires and releases. One task renews all leases of a locker, each when it is due.
//!
//! Read `acquisition`, `hold`, `renewal` and `release`, in this order.

mod acquisition;
mod calls;
pub(crate) mod delegation;
mod hold;
mod inline_task;
pub(crate) mod queue;
mod record;
mod release;
mod renewal;
mod schedule;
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
