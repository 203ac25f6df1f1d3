//! Redis, PostgreSQL, etcd and ZooKeeper.

use cerrojo::{
    FencedGuard, Locker,
    backend::{
        etcd::{self, Etcd, HeldKey},
        zookeeper::{self, HeldNode, ZooKeeper},
    },
    fence::{
        PresentedGrant,
        postgres::{FenceTable, Trigger},
        redis::RedisFence,
    },
};
use cerrojo_testbed::{EtcdServer, PostgresServer, RedisBuilder, RedisServer, ZooKeeperServer};
use redis::aio::MultiplexedConnection;
use tokio_postgres::{Client, NoTls, Statement};
use tonic::transport::Channel;
use zookeeper_client::{Acls, CreateMode};

use super::{BARE, Pending, Site, VALUE, grant, question};
use crate::{Result, args::Args, fleet_worker::etcd::put, harness::Question};

const KEY: &str = "/value";
const TABLE: &str = "FenceTable";
const TRIGGER: &str = "trigger";
const ROW_TRIGGER: &str = "trigger by row";

pub(in super::super) fn redis(args: &Args) -> Result<Question> {
    let about = ("fence-redis", "SET, on a Redis that keeps nothing on disk");
    question(args, about, &["RedisFence"], |_| Box::pin(Keys::open(RedisServer::builder())))
}

pub(in super::super) fn syncing_redis(args: &Args) -> Result<Question> {
    let about = ("fence-redis-synced", "SET, on a Redis with appendfsync always");
    question(args, about, &["RedisFence"], |_| Box::pin(Keys::open(syncing())))
}

pub(in super::super) fn postgres(args: &Args) -> Result<Question> {
    let about = (
        "fence-postgres",
        "begin, update of one row, commit; the trigger's token is set for the session",
    );
    question(args, about, &[TABLE, TRIGGER, ROW_TRIGGER], |_| Box::pin(Rows::open()))
}

pub(in super::super) fn etcd(args: &Args) -> Result<Question> {
    question(args, ("fence-etcd", "put of one key"), &["HeldKey"], |_| Box::pin(InEtcd::open()))
}

pub(in super::super) fn zookeeper(args: &Args) -> Result<Question> {
    question(args, ("fence-zookeeper", "set of one node"), &["HeldNode"], |_| {
        Box::pin(InZooKeeper::open())
    })
}

pub(super) fn syncing() -> RedisBuilder {
    RedisServer::builder().option("appendonly", "yes").option("appendfsync", "always")
}

pub(super) async fn connect(server: &RedisServer) -> Result<MultiplexedConnection> {
    let client = redis::Client::open(format!("redis://{}", server.address()))?;
    let patient = redis::AsyncConnectionConfig::new().set_response_timeout(None);
    Ok(client.get_multiplexed_async_connection_with_config(&patient).await?)
}

struct Keys {
    redis: MultiplexedConnection,
    grant: PresentedGrant,
    _server: RedisServer,
}

impl Keys {
    async fn open(builder: RedisBuilder) -> Result<Box<dyn Site>> {
        let server = builder.start()?;
        Ok(Box::new(Self { redis: connect(&server).await?, grant: grant()?, _server: server }))
    }
}

impl Site for Keys {
    fn access<'a>(&'a mut self, contestant: &'a str) -> Pending<'a, ()> {
        Box::pin(async move {
            match contestant {
                BARE => Ok(redis::Cmd::set(KEY, VALUE).query_async(&mut self.redis).await?),
                _ => Ok(RedisFence::default()
                    .under(self.grant)
                    .set(&mut self.redis, KEY, VALUE)
                    .await?),
            }
        })
    }
}

struct Rows {
    client: Client,
    /// Of the bare table, and of those with a trigger.
    updates: [Statement; 3],
    grant: PresentedGrant,
    _server: PostgresServer,
}

impl Rows {
    async fn open() -> Result<Box<dyn Site>> {
        let (server, grant) = (PostgresServer::start()?, grant()?);
        let (client, connection) =
            tokio_postgres::connect(&server.url("postgres", "app"), NoTls).await?;
        tokio::spawn(connection);
        let update = async |table| {
            let create = format!("CREATE TABLE {table} (id int PRIMARY KEY, text text)");
            client.batch_execute(&format!("{create}; INSERT INTO {table} VALUES (1)")).await?;
            client.prepare(&format!("UPDATE {table} SET text = $1 WHERE id = 1")).await
        };
        let updates = [update("bare").await?, update("whole").await?, update("by_row").await?];
        for trigger in [Trigger::on("whole"), Trigger::on("by_row").by("id")] {
            client.batch_execute(&FenceTable::default().trigger_sql(&trigger, &[])?).await?;
        }
        client.batch_execute(&format!("SET cerrojo.token = {}", grant.token)).await?;
        Ok(Box::new(Self { client, updates, grant, _server: server }))
    }
}

impl Site for Rows {
    fn access<'a>(&'a mut self, contestant: &'a str) -> Pending<'a, ()> {
        Box::pin(async move {
            let (transaction, [bare, whole, by_row]) =
                (self.client.transaction().await?, &self.updates);
            if contestant == TABLE {
                FenceTable::default().under(self.grant).admit(&transaction, KEY).await?;
            }
            let update = match contestant {
                TRIGGER => whole,
                ROW_TRIGGER => by_row,
                _ => bare,
            };
            transaction.execute(update, &[&VALUE]).await?;
            Ok(transaction.commit().await?)
        })
    }
}

struct InEtcd {
    bare: Channel,
    held: HeldKey,
    _running: (FencedGuard, EtcdServer),
}

impl InEtcd {
    async fn open() -> Result<Box<dyn Site>> {
        let server = EtcdServer::start()?;
        let bare = Channel::from_shared(format!("http://{}", server.address()))?.connect().await?;
        let store = Etcd::connect(&format!("etcd://{}", server.address())).await?;
        let guard = Locker::new(store.clone()).acquire("bench").await?;
        Ok(Box::new(Self { bare, held: store.held_key(&guard).await?, _running: (guard, server) }))
    }
}

impl Site for InEtcd {
    fn access<'a>(&'a mut self, contestant: &'a str) -> Pending<'a, ()> {
        Box::pin(async move {
            match contestant {
                BARE => put(&self.bare, KEY, VALUE).await,
                _ => Ok(self.held.write(etcd::Writes::new().put(KEY, VALUE)).await?),
            }
        })
    }
}

struct InZooKeeper {
    bare: zookeeper_client::Client,
    held: HeldNode,
    _running: (FencedGuard, ZooKeeperServer),
}

impl InZooKeeper {
    async fn open() -> Result<Box<dyn Site>> {
        let server = ZooKeeperServer::start()?;
        let bare = zookeeper_client::Client::connect(&server.address()).await?;
        bare.create(KEY, b"", &CreateMode::Persistent.with_acls(Acls::anyone_all())).await?;
        let store = ZooKeeper::connect(&format!("zookeeper://{}", server.address())).await?;
        let guard = Locker::new(store.clone()).acquire("bench").await?;
        Ok(Box::new(Self { bare, held: store.held_node(&guard).await?, _running: (guard, server) }))
    }
}

impl Site for InZooKeeper {
    fn access<'a>(&'a mut self, contestant: &'a str) -> Pending<'a, ()> {
        Box::pin(async move {
            match contestant {
                BARE => Ok(self.bare.set_data(KEY, VALUE.as_bytes(), None).await.map(drop)?),
                _ => Ok(self.held.write(zookeeper::Writes::new().set(KEY, VALUE)).await?),
            }
        })
    }
}
