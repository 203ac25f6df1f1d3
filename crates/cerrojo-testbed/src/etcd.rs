//! Private etcd servers, alone and three together.

mod builder;
mod cluster;
mod ctl;
mod grpc_proxy;
mod http;
mod server;
mod snapshot;

pub use builder::EtcdBuilder;
pub use cluster::EtcdCluster;
pub use grpc_proxy::EtcdGrpcProxy;
pub use server::EtcdServer;
