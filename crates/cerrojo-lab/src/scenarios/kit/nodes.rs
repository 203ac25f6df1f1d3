//! Redis servers of one case's own: the five nodes of Redlock, or a single one.

use std::io;

use cerrojo_testbed::{Proxy, RedisBuilder, RedisServer, Reply};

use super::{
    attempt::Attempt, lock::Lock, logs::Logged, network::Network, scene::Scene, words::listed,
};
use crate::{servers::Kind, stage::OpenFault};

/// As in Kleppmann's article.
const REDLOCK: [&str; 5] = ["A", "B", "C", "D", "E"];

/// The option that turns Redlock's grace period off.
pub(crate) const NO_GRACE: &str = "&restart_grace_ms=0";

#[derive(Debug)]
pub(crate) struct Nodes<'a> {
    pub(crate) names: Vec<&'static str>,
    all: Vec<Logged<'a, RedisServer>>,
    lock: Lock,
}

/// Which nodes each of two clients reaches. Their majorities meet in one node.
#[derive(Debug)]
pub(crate) struct Cast {
    pub(crate) shared: usize,
    /// For each client, the nodes that it cannot reach.
    hidden: [Vec<usize>; 2],
}

impl Cast {
    /// Seed 0 gives the article's nodes: A, B, C and C, D, E.
    pub(crate) fn of(attempt: &Attempt<'_>) -> Self {
        match *attempt.choices().order(names(attempt.kind()).len()).as_slice() {
            [a, b, shared, d, e] => {
                Self { shared, hidden: [vec![d.min(e), d.max(e)], vec![a.min(b), a.max(b)]] }
            }
            _ => Self { shared: 0, hidden: Default::default() },
        }
    }
}

fn names(kind: Kind) -> Vec<&'static str> {
    if kind == Kind::Redlock { REDLOCK.to_vec() } else { vec!["redis"] }
}

impl<'a> Nodes<'a> {
    /// `like` gives each node's options by its place.
    pub(crate) fn start(
        attempt: &'a Attempt<'_>,
        like: impl Fn(usize) -> RedisBuilder,
    ) -> io::Result<Self> {
        Self::named(attempt, names(attempt.kind()), like)
    }

    pub(crate) fn named(
        attempt: &'a Attempt<'_>,
        names: Vec<&'static str>,
        like: impl Fn(usize) -> RedisBuilder,
    ) -> io::Result<Self> {
        let start = |(place, name)| Ok(attempt.own(name, like(place).start()?, RedisServer::log));
        let all = names.iter().copied().enumerate().map(start).collect::<io::Result<_>>()?;
        Ok(Self { names, all, lock: attempt.case.lock })
    }

    pub(crate) fn all(&self) -> impl Iterator<Item = &RedisServer> {
        self.all.iter().map(|node| &**node)
    }

    /// A node, with its name.
    pub(crate) fn at(&self, place: usize) -> io::Result<(&'static str, &RedisServer)> {
        let found = self.names.iter().copied().zip(self.all()).nth(place);
        found.ok_or_else(|| io::Error::other(format!("there is no node {place}")))
    }

    pub(crate) fn ports(&self) -> Vec<u16> {
        self.all().map(RedisServer::port).collect()
    }

    /// The time limits are long, so that no stall ends a call. Only Redlock takes `options`.
    pub(crate) fn url(&self, ports: &[u16], options: &str) -> String {
        let hosts: Vec<_> = ports.iter().map(|port| format!("127.0.0.1:{port}")).collect();
        let (hosts, limit) = (hosts.join(","), "call_limit_ms=60000");
        match self.lock {
            Lock::NodeRedlock => hosts,
            Lock::Ours(Kind::Redlock) => {
                format!("redlock://{hosts}?{limit}&node_limit_ms=60000&ttl_max_ms=30000{options}")
            }
            _ => format!("redis://{hosts}?{limit}"),
        }
    }

    /// The Redis key of the scene's lock.
    pub(super) fn key(&self, scene: &Scene<'_>) -> String {
        let name = scene.lock_name;
        if self.lock == Lock::NodeRedlock { name.into() } else { format!("cerrojo:{{{name}}}") }
    }

    pub(crate) fn has_lease(&self, scene: &Scene<'_>, node: &RedisServer) -> io::Result<bool> {
        Ok(node.command(&["GET", &self.key(scene)])? != Reply::Nil)
    }

    /// The network of client 1 or 2, cut off from the nodes that it is not to reach.
    pub(crate) fn network(
        &self,
        scene: &Scene<'_>,
        cast: &Cast,
        number: usize,
    ) -> io::Result<(Network, Option<OpenFault>)> {
        let network = Network::to(&self.ports())?;
        let Some(hidden) = cast.hidden.get(number - 1).filter(|hidden| !hidden.is_empty()) else {
            return Ok((network, None));
        };
        let names: Vec<_> = hidden.iter().filter_map(|place| self.names.get(*place)).collect();
        let fault = scene.stage.fault(format!("cut off from client-{number}"), &names);
        network.at(hidden, Proxy::refuse)?;
        scene.step(format!("client-{number} cannot reach {}.", listed(names, "and")))?;
        Ok((network, Some(fault)))
    }
}
