//! What the stores share in addressing their servers.

use std::io;

use cerrojo_testbed::Traffic;

use super::control::{Ability, Way};

/// The server at this place.
pub(super) fn member<T>(all: &[T], server: usize) -> io::Result<&T> {
    all.get(server).ok_or_else(|| no_member(server))
}

pub(super) fn no_member(server: usize) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidInput, format!("the store has no server {server}"))
}

pub(super) fn unable(ability: Ability) -> io::Error {
    io::Error::new(io::ErrorKind::Unsupported, format!("the store lacks the ability {ability:?}"))
}

/// The testbed's word for it.
pub(super) fn traffic(way: Way) -> Traffic {
    match way {
        Way::Out => Traffic::Sent,
        Way::In => Traffic::Received,
        Way::Both => Traffic::Both,
    }
}

/// Names of the form `etcd-1`.
pub(super) fn numbered(stem: &str, count: usize) -> Vec<String> {
    (1..=count).map(|number| format!("{stem}-{number}")).collect()
}

/// The hosts of a URL.
pub(super) fn hosts(ports: &[u16]) -> String {
    ports.iter().map(|port| format!("127.0.0.1:{port}")).collect::<Vec<_>>().join(",")
}
