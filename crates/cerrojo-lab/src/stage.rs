//! What every run of the lab has: a folder, a history, a storage, and child processes.

mod child;
mod run;

pub(crate) use child::{Child, PATIENCE, abort_at_panic, hear, say};
pub(crate) use run::{OpenFault, Stage};
