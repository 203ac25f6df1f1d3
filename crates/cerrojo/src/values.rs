//! The values that all other modules use. No async code and no I/O.

pub(crate) mod activity;
pub(crate) mod claim;
pub(crate) mod duration;
pub(crate) mod error;
pub(crate) mod holder;
pub(crate) mod job;
pub(crate) mod name;
pub(crate) mod once;
pub(crate) mod owner;
pub(crate) mod presented;
pub(crate) mod share;
pub(crate) mod shown;
#[cfg(feature = "postgres")]
pub(crate) mod sql;
pub(crate) mod text;
pub(crate) mod token;
pub(crate) mod utc;
pub(crate) mod validity;
