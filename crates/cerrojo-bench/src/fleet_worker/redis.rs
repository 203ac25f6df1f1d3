//! Connections and scripts for the Redis peers.

use cerrojo::Instant;
use redis::{AsyncConnectionConfig, Script, aio::MultiplexedConnection};
use rslock::LockManager;

use super::Job;
use crate::Result;

/// Two scripts on one connection.
#[derive(Clone)]
pub(super) struct Raw {
    connection: MultiplexedConnection,
    take: Script,
    release: Script,
}

/// No timeouts here: the fleet's timeout covers its workers.
pub(super) async fn connect(port: u16) -> Result<MultiplexedConnection> {
    let config =
        AsyncConnectionConfig::new().set_response_timeout(None).set_connection_timeout(None);
    let client = redis::Client::open(url(port))?;
    Ok(client.get_multiplexed_async_connection_with_config(&config).await?)
}

pub(super) fn url(port: u16) -> String {
    format!("redis://127.0.0.1:{port}")
}

pub(super) async fn rslock(job: &Job) -> Result<LockManager> {
    let mut locks = LockManager::new(job.nodes.iter().map(|port| url(*port)).collect());
    if job.tries {
        locks.set_retry(1, std::time::Duration::from_millis(1));
    }
    // rslock connects on first use, which must not count as part of a cycle.
    locks.query_redis_for_key_value(b"none").await?;
    Ok(locks)
}

impl Raw {
    pub(super) async fn connect(port: u16) -> Result<Self> {
        Ok(Self {
            connection: connect(port).await?,
            take: Script::new("return redis.call('SET', KEYS[1], ARGV[1], 'NX', 'PX', ARGV[2])"),
            release: Script::new(
                "return redis.call('GET', KEYS[1]) == ARGV[1] and redis.call('DEL', KEYS[1])",
            ),
        })
    }

    /// The owner.
    pub(super) async fn take(&self, name: &str, ttl_ms: u64) -> Result<u64> {
        let (mut connection, owner) = (self.connection.clone(), Instant::now().as_nanos());
        let mut call = self.take.key(name);
        let taken: Option<String> =
            call.arg(owner).arg(ttl_ms).invoke_async(&mut connection).await?;
        taken.ok_or("raw scripts do not wait")?;
        Ok(owner)
    }

    pub(super) async fn release(&self, name: &str, owner: u64) -> Result<()> {
        let mut connection = self.connection.clone();
        let released: bool =
            self.release.key(name).arg(owner).invoke_async(&mut connection).await?;
        if released { Ok(()) } else { Err("not held any more".into()) }
    }
}
