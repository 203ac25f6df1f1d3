//! A key in a Redis that syncs each write. Its restart is a power loss.

use cerrojo::{
    FencedGuard,
    fence::redis::{KeyError, RedisFence, fence_key},
};
use cerrojo_fence_suite::{Client, Failure, Rejection, Storage};
use cerrojo_testbed::{RedisCluster, RedisServer};
use redis::{
    aio::{ConnectionLike, MultiplexedConnection},
    cluster_async::ClusterConnection,
};

use super::set_up::{ALL, SetUp};
use crate::servers::{cluster_client, redis_client, redis_syncing};

const KEY: &str = "value";

pub(super) const ONE_SERVER: SetUp<Key, OfKey<MultiplexedConnection>> = SetUp {
    name: "redis",
    can: ALL,
    fresh: || Key::on_one_server(KEY),
    open: |address| Box::pin(async move { Ok(OfKey(redis_client(address).await?)) }),
};
pub(super) const CLUSTER: SetUp<Key, OfKey<ClusterConnection>> = SetUp {
    name: "redis+cluster",
    can: ALL,
    fresh: || {
        let cluster = RedisCluster::of(&redis_syncing("always"))?;
        Ok(Key { servers: Servers::Cluster(cluster.into()), key: KEY.to_owned() })
    },
    open: |address| Box::pin(async move { Ok(OfKey(cluster_client(address).await?)) }),
};

pub(super) struct Key {
    servers: Servers,
    key: String,
}

enum Servers {
    One(Box<RedisServer>),
    Cluster(Box<RedisCluster>),
}

impl Key {
    pub(super) fn on_one_server(key: &str) -> Result<Self, Failure> {
        Ok(Self {
            servers: Servers::One(redis_syncing("always").start()?.into()),
            key: key.to_owned(),
        })
    }

    fn server(&self) -> &RedisServer {
        match &self.servers {
            Servers::One(server) => server,
            Servers::Cluster(cluster) => cluster.node_of(&self.key).unwrap(),
        }
    }

    fn fence(&self) -> String {
        String::from_utf8(fence_key(self.key.as_bytes())).unwrap()
    }
}

impl Storage for Key {
    fn address(&self) -> String {
        self.server().address()
    }

    fn restart(&mut self) -> Result<(), Failure> {
        let server = self.server();
        Ok(server.lose_power().and_then(|()| server.restart())?)
    }

    fn lose_state(&mut self) -> Result<(), Failure> {
        assert_eq!(self.server().command(&["DEL", &self.fence()])?.to_string(), "1");
        Ok(())
    }

    fn cut_state_short(&mut self) -> Result<(), Failure> {
        let whole = self.server().command(&["GET", &self.fence()])?.to_string();
        Ok(self.server().command(&["SET", &self.fence(), &whole[..whole.len() / 2]]).map(drop)?)
    }
}

pub(super) struct OfKey<C>(C);

impl<C: ConnectionLike> Client for OfKey<C> {
    async fn read(&mut self, guard: &FencedGuard) -> Result<String, Rejection> {
        RedisFence::default().under(guard).get(&mut self.0, KEY).await.map_err(rejection)
    }

    async fn write(
        &mut self,
        guard: &FencedGuard,
        value: String,
        checked: fn(),
    ) -> Result<(), Rejection> {
        checked();
        RedisFence::default().under(guard).set(&mut self.0, KEY, value).await.map_err(rejection)
    }
}

fn rejection(error: KeyError) -> Rejection {
    match error {
        KeyError::Stale(_) | KeyError::OtherStore { .. } | KeyError::ReadOnly(_) => {
            Rejection::Refused
        }
        other => other.into(),
    }
}
