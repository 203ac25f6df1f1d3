//! Three members of etcd.

use std::{io, path::Path, time::Duration};

use cerrojo_testbed::{Backup, EtcdCluster, EtcdServer};

use super::control::{
    self, Ability, Latest, Servers, Way, hosts, member, numbered, traffic, unable,
};

/// A restore sets tokens back. Without this key, the next client makes a new store id.
const STORE_ID: &str = "cerrojo/!store";

#[derive(Debug)]
pub(super) struct Etcd {
    cluster: EtcdCluster,
    copy: Latest<Backup>,
}

impl Etcd {
    pub(super) fn start() -> io::Result<Self> {
        // The testbed's pace permits a TTL of 1 s.
        let cluster = EtcdCluster::with_proxies(&EtcdServer::builder().fast())?;
        Ok(Self { cluster, copy: Latest::none() })
    }

    fn node(&self, server: usize) -> io::Result<&EtcdServer> {
        member(self.cluster.nodes(), server)
    }
}

impl Servers for Etcd {
    fn names(&self) -> Vec<String> {
        numbered("etcd", self.cluster.nodes().len())
    }

    fn ports(&self) -> Vec<u16> {
        self.cluster.nodes().iter().map(EtcdServer::port).collect()
    }

    fn url(&self, ports: &[u16]) -> String {
        format!("etcd://{}", hosts(ports))
    }

    fn can(&self, ability: Ability) -> bool {
        // Go reads the clock without the C library, so the shim does not reach it.
        matches!(ability, Ability::Isolate | Ability::Restore)
    }

    fn await_ready(&self) -> io::Result<()> {
        self.cluster.await_complete()
    }

    fn leader(&self) -> io::Result<Option<usize>> {
        self.cluster.leader().map(Some)
    }

    fn freeze(&self, server: usize) -> io::Result<()> {
        self.node(server)?.freeze()
    }

    fn thaw(&self, server: usize) -> io::Result<()> {
        self.node(server)?.thaw()
    }

    fn kill(&self, server: usize) -> io::Result<()> {
        self.node(server)?.kill()
    }

    fn restart(&self, server: usize) -> io::Result<()> {
        self.node(server)?.restart_alone()
    }

    fn set_clock(&self, _: usize, _: i64) -> io::Result<()> {
        Err(unable(Ability::Clock))
    }

    fn isolate(&self, server: usize, way: Way) -> io::Result<()> {
        self.cluster.isolate(server, traffic(way))
    }

    fn rejoin(&self) -> io::Result<()> {
        self.cluster.rejoin()
    }

    fn back_up(&self) -> io::Result<()> {
        self.copy.renew(|| self.cluster.back_up())
    }

    fn restore(&self, _: Duration) -> io::Result<()> {
        self.copy.restore(|copy| self.cluster.restore(copy))?;
        // A request can be lost in an election.
        let delete = || self.cluster.etcdctl(&["del", STORE_ID]);
        delete().or_else(|_| self.cluster.await_complete().and_then(|()| delete())).map(drop)
    }

    fn keep_logs(&self, folder: &Path) -> io::Result<()> {
        control::write_logs(folder, self.names(), self.cluster.nodes().iter().map(EtcdServer::log))
    }
}
