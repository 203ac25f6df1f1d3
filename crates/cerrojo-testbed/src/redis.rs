//! Private Redis servers.

mod builder;
mod client;
mod cluster;
mod sentinel;
mod server;

pub use builder::RedisBuilder;
pub use client::{RedisClient, Reply};
pub use cluster::{ClusterReplica, MovingSlot, RedisCluster};
pub use sentinel::Sentinels;
pub use server::RedisServer;
