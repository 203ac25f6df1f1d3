//! Three members of etcd.

use std::{io, path::Path, time::Duration};

use cerrojo_testbed::{EtcdCluster, EtcdServer};

use super::{
    control::{Ability, Servers, Way},
    members::{hosts, member, numbered},
};

#[derive(Debug)]
pub(super) struct Etcd {
    cluster: EtcdCluster,
}

impl Etcd {
    pub(super) fn start() -> io::Result<Self> {
        Ok(Self { cluster: EtcdCluster::of(&EtcdServer::builder().fast())? })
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

    fn can(&self, _: Ability) -> bool {
        false
    }

    fn await_ready(&self) -> io::Result<()> {
        self.cluster.leader().map(drop)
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
        self.node(server)?.restart()
    }

    fn set_clock(&self, _: usize, _: i64) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn isolate(&self, _: usize, _: Way) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn rejoin(&self) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn back_up(&self) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn restore(&self, _: Duration) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn keep_logs(&self, _: &Path) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }
}
