//! A small HTTP/1.1 server, and a relay that breaks single requests.

mod message;
mod relay;
mod server;

pub use self::{
    message::{Request, Response},
    relay::{Fault, Relay},
    server::HttpServer,
};
