//! A worker's process. One thread takes turns, and one takes up the leases that other workers offer.

mod counters;
mod cues;
mod locker;
mod offers;
mod process;
mod turns;

pub(crate) use process::work;
