//! The parts that several stores share.

#[cfg(any(feature = "etcd", feature = "postgres", feature = "redis"))]
pub(crate) mod certificates;
#[cfg(any(feature = "redis", feature = "zookeeper-tls"))]
pub(crate) mod cryptography;
#[cfg(any(feature = "postgres", feature = "redis"))]
pub(crate) mod line;
pub(crate) mod polling;
pub mod sessions;
#[cfg(feature = "postgres")]
pub(crate) mod sql;
pub(crate) mod typed;
#[cfg(any(feature = "etcd", feature = "postgres", feature = "redis"))]
pub(crate) mod unread;
#[cfg(any(feature = "etcd", feature = "postgres", feature = "redis", feature = "zookeeper"))]
pub(crate) mod url;
