//! Sockets, TLS and HTTP connections.

mod connection;
mod listener;
mod peer;
mod tls;

pub(crate) use self::{
    listener::Listener,
    peer::{OpenRequest, Peer},
};
