//! Sockets, TLS and HTTP connections.

mod connection;
mod listener;
mod tls;

pub(crate) use self::listener::Listener;
