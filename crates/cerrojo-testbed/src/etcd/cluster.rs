//! A cluster of three etcd servers, whose members can be isolated, and restored from a snapshot.

use std::{io, process::Command, time::Duration};

use super::{
    ctl,
    server::{EtcdBuilder, EtcdServer, Ports, Route, Status, socket_name},
};
use crate::{
    backup::Backup,
    links::{Links, Traffic, pairs},
    proxy::{Proxy, Reception},
    time::await_that,
};

/// How long agreement on a leader may take.
const LIMIT: Duration = Duration::from_secs(30);

const MAJORITY: usize = 2;

/// A cluster of three servers. It serves as long as two of them run.
#[derive(Debug)]
pub struct EtcdCluster {
    nodes: [EtcdServer; 3],
    links: Links,
}

impl EtcdCluster {
    /// Starts the cluster, and waits until all nodes answer.
    ///
    /// # Errors
    ///
    /// As [`EtcdBuilder::start`].
    pub fn start() -> io::Result<Self> {
        Self::of(&EtcdServer::builder())
    }

    /// As [`start`](Self::start), with nodes like this.
    ///
    /// # Errors
    ///
    /// As [`start`](Self::start).
    pub fn of(node: &EtcdBuilder) -> io::Result<Self> {
        Self::routed(node, Route::Direct)
    }

    /// As [`of`](Self::of), with proxies between the nodes, so that one can be [isolated](Self::isolate).
    ///
    /// The nodes ask before they call an election (`pre-vote`), as they do from 3.5 on: one that is cut off keeps its term.
    ///
    /// # Errors
    ///
    /// As [`start`](Self::start).
    pub fn with_proxies(node: &EtcdBuilder) -> io::Result<Self> {
        Self::routed(&node.clone().option("pre-vote", "true"), Route::Proxied)
    }

    fn routed(node: &EtcdBuilder, route: Route) -> io::Result<Self> {
        let ports = [Ports::reserve(route)?, Ports::reserve(route)?, Ports::reserve(route)?];
        let members: Vec<_> = ports.iter().enumerate().map(|(at, it)| it.member(at)).collect();
        let members = members.join(",");
        let [first, second, third] = ports;
        let first = node.member(0, first, &members)?;
        let nodes = [first, node.member(1, second, &members)?, node.member(2, third, &members)?];
        let links = if route == Route::Proxied { link(&nodes)? } else { Links::default() };
        let cluster = Self { nodes, links };
        cluster.nodes.iter().try_for_each(enter)?;
        cluster.await_complete()?;
        node.close(|words| cluster.etcdctl(words))?;
        Ok(cluster)
    }

    /// The cluster's nodes, to be frozen, killed, stopped and restarted.
    #[must_use]
    pub fn nodes(&self) -> &[EtcdServer; 3] {
        &self.nodes
    }

    /// The addresses of its nodes for clients, in order.
    #[must_use]
    pub fn endpoints(&self) -> [String; 3] {
        self.nodes.each_ref().map(EtcdServer::address)
    }

    /// Which node leads, by its place in [`nodes`](Self::nodes): waits until a majority says so, and itself too.
    ///
    /// # Errors
    ///
    /// When there is none within 30 s.
    pub fn leader(&self) -> io::Result<usize> {
        await_that("a leader", LIMIT, || Ok(self.agreed()))
    }

    /// As [`leader`](Self::leader), but waits until it is another node than this one.
    ///
    /// # Errors
    ///
    /// When there is none within 30 s.
    pub fn await_leader_other_than(&self, former: usize) -> io::Result<usize> {
        let other = || self.agreed().filter(|leader| *leader != former);
        await_that("another leader", LIMIT, || Ok(other()))
    }

    /// As [`EtcdServer::etcdctl`], at whichever node answers.
    ///
    /// # Errors
    ///
    /// As [`EtcdServer::etcdctl`].
    pub fn etcdctl(&self, words: &[&str]) -> io::Result<String> {
        ctl::run(&self.etcdctl_command(words)?)
    }

    /// As [`EtcdServer::etcdctl_command`], at whichever node answers.
    ///
    /// # Errors
    ///
    /// As [`EtcdServer::etcdctl_command`].
    pub fn etcdctl_command(&self, words: &[&str]) -> io::Result<Command> {
        let [first, ..] = &self.nodes;
        let all = self.nodes.each_ref().map(EtcdServer::testbed_address).join(",");
        first.etcdctl_command(&[&["--endpoints", &all], words].concat())
    }

    /// Starts all nodes again with their data; those that run are stopped first. Returns once all serve clients.
    ///
    /// # Errors
    ///
    /// As [`EtcdServer::restart`].
    pub fn restart(&self) -> io::Result<()> {
        self.nodes.iter().try_for_each(EtcdServer::stop)?;
        self.nodes.iter().try_for_each(EtcdServer::spawn)?;
        self.await_complete()
    }

    /// Waits until all nodes serve clients.
    ///
    /// # Errors
    ///
    /// When one does not run, or does not serve within a minute.
    pub fn await_complete(&self) -> io::Result<()> {
        self.nodes.iter().try_for_each(EtcdServer::await_health)
    }

    /// Holds back traffic between a node and the others. Clients still reach it.
    ///
    /// # Errors
    ///
    /// When there is no such node, or the cluster was not started [with proxies](Self::with_proxies).
    pub fn isolate(&self, node: usize, traffic: Traffic) -> io::Result<()> {
        self.links.isolate(node, traffic)
    }

    /// Ends every isolation; what was held back arrives.
    ///
    /// # Errors
    ///
    /// When a proxy has failed.
    pub fn rejoin(&self) -> io::Result<()> {
        self.links.rejoin()
    }

    /// Saves a snapshot of the leader.
    ///
    /// # Errors
    ///
    /// As [`leader`](Self::leader) and [`etcdctl`](Self::etcdctl).
    pub fn back_up(&self) -> io::Result<Backup> {
        self.nodes.get(self.leader()?).ok_or(io::ErrorKind::NotFound)?.back_up()
    }

    /// Kills all nodes, ends every isolation, and starts them on the same ports from the snapshot. Returns once all serve
    /// clients.
    ///
    /// # Errors
    ///
    /// When the snapshot cannot be restored, or as [`start`](Self::start).
    pub fn restore(&self, backup: &Backup) -> io::Result<()> {
        self.nodes.iter().try_for_each(EtcdServer::kill)?;
        self.links.clear()?;
        self.nodes.iter().try_for_each(|node| node.replace_data(backup))?;
        self.nodes.iter().try_for_each(enter)?;
        self.await_complete()
    }

    /// The leader of the newest term, if a majority that includes the leader agrees on it. A former leader that has not noticed
    /// its replacement has an older term.
    fn agreed(&self) -> Option<usize> {
        let said = self.nodes.each_ref().map(|node| node.status().ok());
        let term = said.iter().flatten().map(|it| it.term).max()?;
        let names = |it: &Status, leader| it.term == term && it.leader == Some(leader);
        said.iter().position(|node| {
            let Some(node) = node.as_ref().filter(|it| names(it, it.member)) else { return false };
            said.iter().flatten().filter(|it| names(it, node.member)).count() >= MAJORITY
        })
    }
}

/// A proxy in each node's folder for each of the others.
fn link(nodes: &[EtcdServer]) -> io::Result<Links> {
    let mut links = Links::default();
    for ((from, client), (to, server)) in pairs(nodes) {
        let proxy = Proxy::between_members(server.peer_port(), Reception::default())?;
        proxy.listen_at(client.folder().join(socket_name(to)))?;
        links.add(from, to, proxy);
    }
    Ok(links)
}

/// Starts a node, and waits until it answers its peers. Nodes start one after the other, since a node waits a second for each
/// peer that listens but does not answer yet.
fn enter(node: &EtcdServer) -> io::Result<()> {
    node.spawn()?;
    node.await_peer()
}
