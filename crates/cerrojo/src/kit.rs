//! The parts that several stores share. A module has a feature only if it needs an optional dependency.
#![cfg_attr(
    not(all(
        feature = "etcd",
        feature = "local",
        feature = "postgres",
        feature = "redis",
        feature = "zookeeper"
    )),
    allow(dead_code, unused_imports, unused_macros, reason = "each store uses only a part")
)]

#[cfg(any(
    feature = "etcd",
    feature = "http",
    feature = "object-store",
    feature = "postgres",
    feature = "redis",
    feature = "zookeeper-tls"
))]
pub(crate) mod certificates;
#[cfg(any(feature = "etcd", feature = "http", feature = "object-store"))]
pub(crate) mod connector;
#[cfg(any(feature = "redis", feature = "zookeeper-tls"))]
pub(crate) mod cryptography;
#[cfg(any(feature = "http", feature = "object-store"))]
pub(crate) mod dial;
pub(crate) mod error;
pub(crate) mod lease;
pub(crate) mod mutex;
#[cfg(any(
    feature = "etcd",
    feature = "local",
    feature = "postgres",
    feature = "redis",
    feature = "zookeeper"
))]
pub(crate) mod note;
#[cfg(feature = "object-store")]
pub(crate) mod objects;
pub(crate) mod on_drop;
pub(crate) mod places;
pub(crate) mod polling;
pub(crate) mod reconnect;
pub(crate) mod server_clock;
pub mod sessions;
pub(crate) mod sql;
pub(crate) mod typed;
pub(crate) mod unread;
#[cfg(any(
    feature = "etcd",
    feature = "http",
    feature = "object-store",
    feature = "postgres",
    feature = "redis",
    feature = "zookeeper"
))]
pub(crate) mod url;
pub(crate) mod versions;
pub(crate) mod waiters;
