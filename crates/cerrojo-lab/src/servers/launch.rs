//! Starts the servers of any kind of store.

use std::{io, time::Duration};

use super::{
    control::Servers, etcd::Etcd, kind::Kind, local::Local, postgres::Postgres, programs::missing,
    redis::Redis, redlock, zookeeper::ZooKeeper,
};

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

/// The same for servers that never lose data. Redlock then needs no grace period, however long its TTLs are.
pub(crate) fn start_without_restores(
    kind: Kind,
    ttl_max: Duration,
) -> io::Result<Box<dyn Servers>> {
    launch(kind, ttl_max, Duration::ZERO)
}

fn launch(kind: Kind, ttl_max: Duration, grace: Duration) -> io::Result<Box<dyn Servers>> {
    if let Some(advice) = missing(kind) {
        return Err(io::Error::new(io::ErrorKind::NotFound, advice));
    }
    cerrojo_testbed::sweep_at_exit()?;
    Ok(match kind {
        Kind::Local => Box::new(Local::start()?),
        Kind::Postgres => Box::new(Postgres::start()?),
        Kind::Etcd => Box::new(Etcd::start()?),
        Kind::ZooKeeper => Box::new(ZooKeeper::start(ttl_max)?),
        Kind::Redis => Box::new(Redis::single()?),
        Kind::Redlock => Box::new(redlock::start(ttl_max, grace)?),
    })
}
