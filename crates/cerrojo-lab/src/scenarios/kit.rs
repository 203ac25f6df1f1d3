//! What scenarios are made of.

mod actor;
mod attempt;
mod case;
mod choices;
mod contest;
mod expectation;
mod halt;
mod lock;
mod logs;
mod network;
mod nodes;
mod pool;
mod postgres;
mod replication;
mod scenario;
mod scene;
mod ttl;
mod watch;
mod words;

pub(super) use actor::{Actor, Part};
pub(super) use attempt::{Attempt, Plan};
pub(crate) use case::Case;
pub(super) use contest::{challenge, contest, hand_over};
pub(super) use expectation::Expected;
pub(super) use halt::{Halt, Play, missed};
pub(crate) use lock::Lock;
pub(super) use network::Network;
pub(super) use nodes::{Cast, NO_GRACE, Nodes};
pub(super) use pool::Pool;
pub(super) use postgres::{init_store, postgres_url};
pub(super) use replication::replicate_by_proxy;
pub(crate) use scenario::Scenario;
pub(super) use scene::{Scene, comes_about};
pub(super) use ttl::{LONG_TTL, SHORT_TTL};
pub(super) use watch::watching;
pub(super) use words::{listed, millis, nanos, seconds};
