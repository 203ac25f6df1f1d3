//! One case's part of servers that several cases share.

use std::{io, sync::Arc};

use cerrojo::{
    Error, ErrorKind, Result,
    conformance::{Harness, Instance, Severed},
};
use cerrojo_testbed::{Direction, Proxy};

use crate::admission::Admission;

pub fn broken(error: io::Error) -> Error {
    Error::new(ErrorKind::Unavailable, "the servers did not start").with_source(error)
}

/// A prefix, table or database on shared servers. The servers run as long as their harness lives.
pub struct Namespace<H> {
    harness: H,
    url: String,
    /// Through which the URL leads. None: the servers cannot be cut off.
    proxies: Vec<Arc<Proxy>>,
    _admission: Admission,
}

impl<H> Namespace<H> {
    /// Blocks while the machine is too busy for one more case.
    pub fn new(harness: H, url: String, proxies: Vec<Arc<Proxy>>) -> Self {
        Self { harness, url, proxies, _admission: Admission::wait() }
    }
}

impl<H: Harness> Instance for Namespace<H> {
    type Backend = H::Backend;

    async fn connect(&self) -> Result<H::Backend> {
        self.harness.open(&self.url).await
    }

    fn url(&self) -> Option<String> {
        Some(self.url.clone())
    }

    /// A network that delivers nothing.
    fn sever(&self) -> Option<Severed> {
        for proxy in &self.proxies {
            proxy.hold(Direction::ToServer).ok()?;
            proxy.hold(Direction::ToClient).ok()?;
        }
        (!self.proxies.is_empty()).then(|| Severed::new(Heals(self.proxies.clone())))
    }
}

struct Heals(Vec<Arc<Proxy>>);

impl Drop for Heals {
    fn drop(&mut self) {
        self.0.iter().for_each(|proxy| proxy.heal().expect("a proxy that heals"));
    }
}
