//! `cerrojo fence proxy`: the library's HTTP fence in front of a service that nobody can change.
//!
//! It shares nothing with the lock server but its sockets. `docs/fences.md` in the repository is the manual.

mod connection;
mod forward;
mod running;
mod target;
mod tolerant;

pub use self::{
    running::{Proxy, ProxySettings},
    target::Target,
};
