//! A small HTTP/1.1 server, and a relay that breaks single requests.

mod relay;
mod server;

pub(crate) use self::server::await_input;
pub use self::{
    relay::{Fault, Relay},
    server::{HttpServer, Request, Response},
};
