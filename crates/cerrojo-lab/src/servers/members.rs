//! What the stores share in naming their servers.

use std::io;

/// The server at this place.
pub(super) fn member<T>(all: &[T], server: usize) -> io::Result<&T> {
    all.get(server).ok_or_else(|| no_member(server))
}

pub(super) fn no_member(server: usize) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidInput, format!("the store has no server {server}"))
}

/// Names of the form `etcd-1`.
pub(super) fn numbered(stem: &str, count: usize) -> Vec<String> {
    (1..=count).map(|number| format!("{stem}-{number}")).collect()
}

/// The hosts of a URL.
pub(super) fn hosts(ports: &[u16]) -> String {
    ports.iter().map(|port| format!("127.0.0.1:{port}")).collect::<Vec<_>>().join(",")
}
