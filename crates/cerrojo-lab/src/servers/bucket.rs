//! A bucket on MinIO, on SeaweedFS, or on the testbed's own server for the protocol of Google Cloud Storage.

use std::{
    fs, io,
    path::Path,
    sync::atomic::{AtomicUsize, Ordering},
    time::Duration,
};

use cerrojo_testbed::{BucketServer, Cloud, Direction, Proxy};

use super::control::{Ability, Servers, Way, unable};

/// The server's clock can only be set ahead. So it starts this much ahead, and can be set back by as much.
const AHEAD_NS: i64 = 60_000_000_000;

/// SeaweedFS logs this when it makes a write wait for another one to the same key.
const COLLISION: &str = "lock already owned";

#[derive(Debug)]
pub(crate) struct Bucket {
    server: BucketServer,
    /// The testbed's own server runs in this process, so it is stopped and killed at a proxy in front of it.
    front: Option<Proxy>,
    /// How often its log has shown [`COLLISION`].
    collisions: AtomicUsize,
}

impl Bucket {
    /// What `--store` calls each server.
    pub(crate) const NAMES: [(&str, Cloud); 3] =
        [("bucket", Cloud::Google), ("minio", Cloud::S3), ("seaweedfs", Cloud::SeaweedFs)];

    /// The bucket has no store yet: only a process with [`Cloud::variables`] can make one.
    pub(crate) fn start(cloud: Cloud) -> io::Result<Self> {
        let server = BucketServer::start(cloud)?;
        let front = (cloud == Cloud::Google).then(|| Proxy::start(server.port())).transpose()?;
        let bucket = Self { server, front, collisions: AtomicUsize::new(0) };
        if bucket.can(Ability::Clock) {
            bucket.set_clock(0, 0)?;
        }
        Ok(bucket)
    }

    fn port(&self) -> u16 {
        self.front.as_ref().map_or_else(|| self.server.port(), Proxy::port)
    }
}

impl Servers for Bucket {
    fn names(&self) -> Vec<String> {
        vec!["bucket".to_owned()]
    }

    fn ports(&self) -> Vec<u16> {
        vec![self.port()]
    }

    fn url(&self, ports: &[u16]) -> String {
        self.server.cloud().url(ports.first().copied().unwrap_or(self.port()), "locks")
    }

    fn can(&self, ability: Ability) -> bool {
        ability == Ability::Clock && self.server.cloud().has_settable_clock()
    }

    fn await_ready(&self) -> io::Result<()> {
        Ok(())
    }

    fn has_stalled(&self) -> bool {
        let count = self.server.log().matches(COLLISION).count();
        count > self.collisions.swap(count, Ordering::Relaxed)
    }

    fn leader(&self) -> io::Result<Option<usize>> {
        Ok(None)
    }

    fn freeze(&self, _: usize) -> io::Result<()> {
        let Some(front) = &self.front else { return self.server.freeze() };
        front.hold(Direction::ToServer)?;
        front.hold(Direction::ToClient)
    }

    fn thaw(&self, _: usize) -> io::Result<()> {
        self.front.as_ref().map_or_else(|| self.server.thaw(), Proxy::heal)
    }

    fn kill(&self, _: usize) -> io::Result<()> {
        let Some(front) = &self.front else { return self.server.kill() };
        front.refuse()?;
        front.reset()
    }

    fn restart(&self, _: usize) -> io::Result<()> {
        let Some(front) = &self.front else { return self.server.restart() };
        front.cut()?;
        front.heal()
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

    fn keep_logs(&self, folder: &Path) -> io::Result<()> {
        fs::write(folder.join("bucket.log"), self.server.log())
    }
}
