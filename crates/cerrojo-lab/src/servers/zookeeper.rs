//! Three ZooKeeper servers.

use std::{
    io,
    path::Path,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use cerrojo_testbed::{Backup, ZooKeeperEnsemble, ZooKeeperServer};

use super::control::{self, Ability, Latest, Servers, Way, hosts, member, numbered, traffic};
use crate::interrupt;

/// Options in addition to the testbed's, whose ticks of 200 ms permit a TTL of 1 s.
const OPTIONS: [(&str, &str); 5] = [
    // In 3.8.0 elections can fail repeatedly, each for `initLimit` (ZOOKEEPER-4685).
    ("forceSnapshotSync", "true"),
    ("initLimit", "15"),
    // A member that was cut off would wait for up to a minute before it asks again who leads.
    ("fastleader.maxNotificationInterval", "800"),
    // Each start removes old files and reads few transactions, so it stays quick.
    ("autopurge.purgeInterval", "1"),
    ("snapCount", "10000"),
];

/// How long a leader may take to confirm a write.
const WRITE_LIMIT: Duration = Duration::from_secs(5);

#[derive(Debug)]
pub(super) struct ZooKeeper {
    ensemble: ZooKeeperEnsemble,
    copy: Latest<Backup>,
}

impl ZooKeeper {
    pub(super) fn start(ttl_max: Duration) -> io::Result<Self> {
        let session_ms_max = ttl_max.max(Duration::from_secs(60)).as_millis().to_string();
        let member = ZooKeeperServer::builder()
            .fast()
            .clock_skew()
            .option("maxSessionTimeout", &session_ms_max);
        let member =
            OPTIONS.iter().fold(member, |member, (name, value)| member.option(name, value));
        Ok(Self { ensemble: ZooKeeperEnsemble::with_proxies(&member)?, copy: Latest::none() })
    }

    /// Waits until all members serve, and returns whether the leader then confirms a write.
    fn confirms_write(&self) -> io::Result<bool> {
        self.ensemble.await_complete()?;
        Ok(self.node(self.ensemble.leader()?)?.confirm_write(WRITE_LIMIT).is_ok())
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

    fn can(&self, ability: Ability) -> bool {
        matches!(ability, Ability::Clock | Ability::Isolate | Ability::Restore)
    }

    fn await_ready(&self) -> io::Result<()> {
        // The first write can fall into an election.
        if self.confirms_write()? || self.confirms_write()? {
            return Ok(());
        }
        // In 3.8.0 a leader that froze together with a follower can stop confirming writes for good.
        self.restart(self.ensemble.leader()?)?;
        self.confirms_write()?
            .then_some(())
            .ok_or_else(|| io::Error::other("ZooKeeper confirms no write"))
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

    fn set_clock(&self, server: usize, ahead_ns: i64) -> io::Result<()> {
        self.node(server)?.set_clock_nanos(ahead_ns)
    }

    fn isolate(&self, server: usize, way: Way) -> io::Result<()> {
        self.ensemble.isolate(server, traffic(way))
    }

    fn rejoin(&self) -> io::Result<()> {
        self.ensemble.rejoin()
    }

    fn back_up(&self) -> io::Result<()> {
        self.copy.renew(|| self.ensemble.back_up())
    }

    fn restore(&self, ttl_max: Duration) -> io::Result<()> {
        self.copy.restore(|copy| self.ensemble.restore(copy, raised_epoch))?;
        self.await_ready()?;
        // The copy's sessions end meanwhile. They age only while there is a leader.
        interrupt::sleep(ttl_max.saturating_add(ttl_max / 2))
    }

    fn keep_logs(&self, folder: &Path) -> io::Result<()> {
        control::write_logs(
            folder,
            self.names(),
            self.ensemble.nodes().iter().map(ZooKeeperServer::log),
        )
    }
}

/// The epoch after a restore: the hours since 1970, or `noted + 1` after another restore within the hour.
#[allow(
    clippy::disallowed_methods,
    reason = "the page's step reads the wall clock; the noted number decides"
)]
fn raised_epoch(noted: u64) -> u64 {
    let since_1970 = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    (since_1970.as_secs() / 3600).max(noted + 1)
}
