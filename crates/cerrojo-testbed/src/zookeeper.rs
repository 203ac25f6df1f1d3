//! Private ZooKeeper servers.

mod builder;
mod ensemble;
mod server;
mod session;

pub use builder::ZooKeeperBuilder;
pub use ensemble::ZooKeeperEnsemble;
pub use server::ZooKeeperServer;
