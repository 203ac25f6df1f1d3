//! Three ZooKeeper servers.

use std::{io, path::Path, time::Duration};

use cerrojo_testbed::{ZooKeeperEnsemble, ZooKeeperServer};

use super::{
    control::{Ability, Servers, Way},
    members::{hosts, member, numbered},
};

#[derive(Debug)]
pub(super) struct ZooKeeper {
    ensemble: ZooKeeperEnsemble,
}

impl ZooKeeper {
    pub(super) fn start(ttl_max: Duration) -> io::Result<Self> {
        let session_ms_max = ttl_max.max(Duration::from_secs(60)).as_millis().to_string();
        let member = ZooKeeperServer::builder().fast().option("maxSessionTimeout", &session_ms_max);
        let member = member.option("forceSnapshotSync", "true").option("initLimit", "15");
        Ok(Self { ensemble: ZooKeeperEnsemble::of(&member)? })
    }

    fn node(&self, server: usize) -> io::Result<&ZooKeeperServer> {
        member(self.ensemble.nodes(), server)
    }
}

impl Servers for ZooKeeper {
    fn names(&self) -> Vec<String> {
        numbered("zk", self.ensemble.nodes().len())
    }

    fn ports(&self) -> Vec<u16> {
        self.ensemble.nodes().iter().map(ZooKeeperServer::port).collect()
    }

    fn url(&self, ports: &[u16]) -> String {
        format!("zookeeper://{}", hosts(ports))
    }

    fn can(&self, _: Ability) -> bool {
        false
    }

    fn await_ready(&self) -> io::Result<()> {
        self.ensemble.await_complete()
    }

    fn leader(&self) -> io::Result<Option<usize>> {
        self.ensemble.leader().map(Some)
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
