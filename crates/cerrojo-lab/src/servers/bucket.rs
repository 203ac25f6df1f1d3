//! A bucket on the testbed's own server, which speaks the protocol of Google Cloud Storage.

use std::{io, path::Path, time::Duration};

use cerrojo_testbed::{BucketServer, Cloud, Direction, Proxy};

use super::{
    control::{Ability, Servers, Way},
    members::unable,
};

/// The server's clock can only be set ahead. So it starts this much ahead, and can be set back by as much.
const AHEAD_NS: i64 = 60_000_000_000;

/// The server runs in this process, so it is stopped and killed at a proxy in front of it.
#[derive(Debug)]
pub(crate) struct Bucket {
    server: BucketServer,
    front: Proxy,
}

impl Bucket {
    /// The bucket has no store yet: only a process with [`Cloud::variables`] can make one.
    pub(crate) fn start() -> io::Result<Self> {
        let server = BucketServer::start(Cloud::Google)?;
        let bucket = Self { front: Proxy::start(server.port())?, server };
        bucket.set_clock(0, 0).map(|()| bucket)
    }
}

impl Servers for Bucket {
    fn names(&self) -> Vec<String> {
        vec!["bucket".to_owned()]
    }

    fn ports(&self) -> Vec<u16> {
        vec![self.front.port()]
    }

    fn url(&self, ports: &[u16]) -> String {
        self.server.cloud().url(ports.first().copied().unwrap_or(self.front.port()), "locks")
    }

    fn can(&self, ability: Ability) -> bool {
        ability == Ability::Clock
    }

    fn await_ready(&self) -> io::Result<()> {
        Ok(())
    }

    fn leader(&self) -> io::Result<Option<usize>> {
        Ok(None)
    }

    fn freeze(&self, _: usize) -> io::Result<()> {
        self.front.hold(Direction::ToServer)?;
        self.front.hold(Direction::ToClient)
    }

    fn thaw(&self, _: usize) -> io::Result<()> {
        self.front.heal()
    }

    fn kill(&self, _: usize) -> io::Result<()> {
        self.front.refuse()?;
        self.front.reset()
    }

    fn restart(&self, _: usize) -> io::Result<()> {
        self.front.cut()?;
        self.front.heal()
    }

    fn set_clock(&self, _: usize, ahead_ns: i64) -> io::Result<()> {
        let ahead_ns = u64::try_from(AHEAD_NS + ahead_ns).map_err(io::Error::other)?;
        self.server.set_clock(Duration::from_nanos(ahead_ns))
    }

    fn isolate(&self, _: usize, _: Way) -> io::Result<()> {
        Err(unable(Ability::Isolate))
    }

    fn rejoin(&self) -> io::Result<()> {
        Ok(())
    }

    fn back_up(&self) -> io::Result<()> {
        Err(unable(Ability::Restore))
    }

    fn restore(&self, _: Duration) -> io::Result<()> {
        Err(unable(Ability::Restore))
    }

    fn keep_logs(&self, _: &Path) -> io::Result<()> {
        Ok(())
    }
}
