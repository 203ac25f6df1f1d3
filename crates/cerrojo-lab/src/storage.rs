//! The resource that the locks protect: counters behind a TCP port, each with a fence.

mod link;
mod messages;
mod server;

pub(crate) use link::Link;
pub(crate) use messages::Counter;
pub(crate) use server::Storage;
