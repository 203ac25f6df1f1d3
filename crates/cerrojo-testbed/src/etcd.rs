//! Private etcd servers, alone and three together.

mod cluster;
mod ctl;
mod grpc_proxy;
mod http;
mod server;

pub use cluster::EtcdCluster;
pub use grpc_proxy::EtcdGrpcProxy;
pub use server::{EtcdBuilder, EtcdServer};
