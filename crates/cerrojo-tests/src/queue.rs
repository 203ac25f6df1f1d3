//! Tests for each store that keeps a queue of waiters on its server. The store's program implements [`QueueSite`].

pub mod dead;
pub mod ends;
pub mod notifications;
pub mod order;
mod site;
pub mod validity;

pub use site::{PROVISIONAL, QueueSite, SLACK, TICK, queued};
