//! What the clients of several stores share: URLs, connections, TLS, errors, scripts, and protection from late requests.
//!
//! A module depends on a feature only if it needs an optional dependency.
#![cfg_attr(
    not(all(
        feature = "etcd",
        feature = "http",
        feature = "kubernetes",
        feature = "local",
        feature = "mysql",
        feature = "object-store",
        feature = "postgres",
        feature = "redis",
        feature = "zookeeper"
    )),
    allow(dead_code, unused_imports, reason = "each store uses only a part")
)]

pub(crate) mod credentials;
#[cfg(any(feature = "etcd", feature = "http", feature = "kubernetes", feature = "object-store"))]
pub(crate) mod dial;
pub(crate) mod error;
#[cfg(any(feature = "kubernetes", feature = "object-store"))]
pub(crate) mod http;
pub(crate) mod late_requests;
#[cfg(feature = "mysql")]
pub(crate) mod mysql;
pub(crate) mod program;
pub(crate) mod reconnect;
pub(crate) mod request;
#[cfg(feature = "redis")]
pub(crate) mod script;
#[cfg(any(
    feature = "etcd",
    feature = "http",
    feature = "kubernetes",
    feature = "mysql",
    feature = "object-store",
    feature = "postgres",
    feature = "redis",
    feature = "zookeeper-tls"
))]
pub(crate) mod tls;
pub(crate) mod typed;
#[cfg(any(
    feature = "etcd",
    feature = "http",
    feature = "kubernetes",
    feature = "mysql",
    feature = "object-store",
    feature = "postgres",
    feature = "redis",
    feature = "zookeeper"
))]
pub(crate) mod url;
#[cfg(any(feature = "kubernetes", feature = "object-store"))]
pub(crate) mod variables;
pub(crate) mod write_id;
