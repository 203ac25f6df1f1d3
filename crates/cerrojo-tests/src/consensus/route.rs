//! One client's route to all servers.

use std::io;

use cerrojo_testbed::{Counts, Direction, Proxy};

use super::{site::Site, store::Store};
use crate::test::Outcome;

/// A proxy in front of each server. Their faults affect only the clients that use them.
pub(super) struct Route(Vec<Proxy>);

impl Route {
    pub(super) fn start<S: Store>(site: &Site<S>) -> Outcome<Self> {
        let proxies: io::Result<_> = site.ports().into_iter().map(Proxy::start).collect();
        Ok(Self(proxies?))
    }

    pub(super) fn url<S: Store>(&self, site: &Site<S>) -> String {
        let ports: Vec<_> = self.0.iter().map(Proxy::port).collect();
        site.url_at(&ports, "")
    }

    pub(super) fn each(&self, fault: impl Fn(&Proxy) -> io::Result<()>) -> Outcome {
        Ok(self.0.iter().try_for_each(fault)?)
    }

    /// Lets nothing pass, and tells nobody. What was sent meanwhile arrives when it heals.
    pub(super) fn hold(&self) -> Outcome {
        self.each(|proxy| {
            proxy.hold(Direction::ToServer)?;
            proxy.hold(Direction::ToClient)
        })
    }

    /// Ends all connections, and takes none.
    pub(super) fn refuse(&self) -> Outcome {
        self.each(|proxy| {
            proxy.refuse()?;
            proxy.reset()
        })
    }

    pub(super) fn heal(&self) -> Outcome {
        self.each(Proxy::heal)
    }

    /// Connections that are open now.
    pub(super) fn open(&self) -> Outcome<u64> {
        self.sum(|it| it.connections_open)
    }

    /// How many bytes have been sent by it, whether they have passed or not.
    pub(super) fn sent(&self) -> Outcome<u64> {
        self.sum(|it| it.to_server.arrived)
    }

    fn sum(&self, count: impl Fn(&Counts) -> u64) -> Outcome<u64> {
        let counts: io::Result<Vec<Counts>> = self.0.iter().map(Proxy::counts).collect();
        Ok(counts?.iter().map(count).sum())
    }
}
