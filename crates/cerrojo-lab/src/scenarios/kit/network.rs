//! One client's paths to the servers.

use std::io;

use cerrojo_testbed::Proxy;

/// A proxy for each server, in the servers' order.
#[derive(Debug)]
pub(crate) struct Network(Vec<Proxy>);

impl Network {
    pub(crate) fn to(ports: &[u16]) -> io::Result<Self> {
        ports.iter().copied().map(Proxy::start).collect::<io::Result<_>>().map(Self)
    }

    pub(crate) fn ports(&self) -> Vec<u16> {
        self.0.iter().map(Proxy::port).collect()
    }

    /// Does something to the paths to these servers, in this order.
    pub(crate) fn at(
        &self,
        servers: &[usize],
        change: impl Fn(&Proxy) -> io::Result<()>,
    ) -> io::Result<()> {
        servers.iter().filter_map(|server| self.0.get(*server)).try_for_each(change)
    }

    pub(crate) fn heal(&self) -> io::Result<()> {
        self.0.iter().try_for_each(Proxy::heal)
    }
}
