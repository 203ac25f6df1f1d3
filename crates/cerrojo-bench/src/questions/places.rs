//! The servers and files of all kinds of lock.

use std::{
    cell::OnceCell,
    path::{Path, PathBuf},
};

use cerrojo_bench::fleet::Job;
use cerrojo_testbed::{EtcdServer, RedisServer, ZooKeeperServer};

use crate::{
    Result,
    questions::{
        postgres::server::{Database, Server},
        redis::server as redis,
        sessions::{Store, new_name},
    },
    store,
};

/// Where a lock is kept.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Place {
    Process,
    File,
    Local,
    Postgres,
    Redis,
    Redlock,
    Etcd,
    ZooKeeper,
}

/// Each server starts when it is first needed, and serves all rounds.
#[derive(Default)]
pub(super) struct Places {
    folder: PathBuf,
    postgres: OnceCell<Database>,
    redis: OnceCell<Vec<RedisServer>>,
    redlock: OnceCell<Vec<RedisServer>>,
    etcd: OnceCell<EtcdServer>,
    zookeeper: OnceCell<ZooKeeperServer>,
}

impl Places {
    pub(super) fn new(folder: &Path) -> Self {
        Self { folder: folder.to_owned(), ..Self::default() }
    }

    /// Endless cycles on an unused lock name.
    pub(super) fn job(&self, place: Place) -> Result<Job> {
        let name = &new_name();
        Ok(match place {
            Place::Process => Job::embedded("memory:", name),
            Place::File => Job::embedded(&self.folder.join(name).to_string_lossy(), name),
            Place::Local => Job::embedded(&store::local_url(&self.folder.join("store")), name),
            Place::Postgres => Job::in_database(&self.database()?.url(), name),
            Place::Redis => Job::new(&ports(&self.redis, 1)?, name),
            Place::Redlock => Job::new(&ports(&self.redlock, 3)?, name),
            Place::Etcd => started(&self.etcd, Store::start)?.job(name),
            Place::ZooKeeper => started(&self.zookeeper, Store::start)?.job(name),
        })
    }

    fn database(&self) -> Result<&Database> {
        started(&self.postgres, || Server::default().database())
    }
}

fn ports(nodes: &OnceCell<Vec<RedisServer>>, count: usize) -> Result<Vec<u16>> {
    started(nodes, || redis::start(count)).map(|nodes| redis::ports(nodes))
}

fn started<T>(server: &OnceCell<T>, start: impl FnOnce() -> Result<T>) -> Result<&T> {
    match server.get() {
        Some(running) => Ok(running),
        None => start().map(|running| server.get_or_init(|| running)),
    }
}
