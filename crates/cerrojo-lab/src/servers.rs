//! Starts the real servers of each kind of store, and forces faults on them.

mod bucket;
mod control;
mod etcd;
mod kind;
mod kubernetes;
mod local;
mod mysql;
mod nginx;
mod postgres;
mod postgres_pair;
mod redis;
mod zookeeper;

use std::{io, time::Duration};

pub(crate) use bucket::Bucket;
pub use control::{Ability, Servers, Way};
use etcd::Etcd;
pub(crate) use kind::find_command;
pub use kind::{Kind, missing, missing_programs};
use kubernetes::Kubernetes;
use local::Local;
pub(crate) use mysql::MySql;
pub(crate) use nginx::BehindNginx;
use postgres::Postgres;
pub(crate) use postgres_pair::PostgresPair;
use redis::Redis;
use zookeeper::ZooKeeper;

/// Starts the servers of a store, and waits until a lock can be had.
///
/// The store grants each TTL from 1 s to `ttl_max` as it is. etcd rounds up to whole seconds. Redlock refuses a longer TTL,
/// and its start takes that long: new nodes wait for a grace period.
///
/// From here on no server, child or folder of the testbed outlives this process, however it ends.
///
/// # Errors
///
/// [`io::ErrorKind::NotFound`] with the text of [`missing`]; any other when a server does not start.
pub fn start(kind: Kind, ttl_max: Duration) -> io::Result<Box<dyn Servers>> {
    launch(kind, ttl_max, ttl_max)
}

/// As [`start`], for servers that never lose data. Redlock then needs no grace period, however long its TTLs are.
pub(crate) fn start_without_restores(
    kind: Kind,
    ttl_max: Duration,
) -> io::Result<Box<dyn Servers>> {
    launch(kind, ttl_max, Duration::ZERO)
}

fn launch(kind: Kind, ttl_max: Duration, grace: Duration) -> io::Result<Box<dyn Servers>> {
    kind.prepare()?;
    Ok(match kind {
        Kind::Local => Box::new(Local::start()?),
        Kind::Postgres => Box::new(Postgres::start()?),
        Kind::MySql => Box::new(MySql::start()?),
        Kind::Etcd => Box::new(Etcd::start()?),
        Kind::ZooKeeper => Box::new(ZooKeeper::start(ttl_max)?),
        Kind::Kubernetes => Box::new(Kubernetes::start()?),
        Kind::Redis => Box::new(Redis::single()?),
        Kind::Redlock => Box::new(redis::start_redlock(ttl_max, grace)?),
    })
}
