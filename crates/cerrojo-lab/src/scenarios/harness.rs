//! The harness in which scenarios are written: cases, attempts, clients and servers.

mod actor;
mod attempt;
mod case;
mod redis;
mod servers;
mod words;

pub(super) use actor::{Actor, Part, challenge, contest, hand_over};
pub(crate) use attempt::Scenario;
pub(super) use attempt::{Attempt, Halt, Plan, Play, Scene, comes_about, missed};
pub(crate) use case::{Case, Lock};
pub(super) use case::{Expected, LONG_TTL, SHORT_TTL};
pub(super) use redis::{Cast, NO_GRACE, Nodes, replicate_by_proxy, watching};
pub(super) use servers::{Network, Pool, init_store, postgres_url};
pub(super) use words::{listed, millis, nanos, seconds};
