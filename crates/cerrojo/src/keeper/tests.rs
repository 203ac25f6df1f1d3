//! Every event in every state, with a scripted store and paused time.

mod acquiring;
mod deadlines;
mod metrics;
mod orders;
mod releasing;
mod runtimes;
mod script;
mod shutdown;
mod watching;
