//! Private servers of MariaDB and MySQL, their replicas, and Galera clusters.

mod builder;
mod client;
mod flavour;
mod galera;
mod replica;
mod server;

pub use builder::MySqlBuilder;
pub use galera::GaleraCluster;
pub use server::MySqlServer;
