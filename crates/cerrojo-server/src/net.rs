//! Sockets, TLS and HTTP connections.

mod connection;
mod listener;
pub(crate) mod socket;
mod tls;

pub(crate) use self::listener::Listener;
