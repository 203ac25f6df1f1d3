//! Private ZooKeeper servers.

mod builder;
mod ensemble;
mod files;
mod java;
mod peers;
mod server;
mod session;

pub use builder::ZooKeeperBuilder;
pub use ensemble::ZooKeeperEnsemble;
pub use server::ZooKeeperServer;
