//! The stores with all their settings. What needs a server has to compile.
#![allow(dead_code, reason = "it has to compile")]

use std::time::Duration;

use cerrojo::{
    Claim, Error, Locker, Result, StoreId, Ttl,
    backend::{
        etcd::{self, Etcd, EtcdStore, HeldKey},
        local::{self, Local, LocalLease},
        postgres::{self, GuardedTransaction, Listen, Postgres, PostgresLease},
        redis::{self, Redis, RedisLease},
        redlock::{self, Failure, Redlock, RedlockLease, Status, Summary},
        zookeeper::{self, HeldNode, ZooKeeper, ZooKeeperStore},
    },
    sessions::Sharing,
};

const LIMIT: Duration = Duration::from_secs(1);

#[tokio::test]
async fn the_embedded_store_opens() {
    let parent = tempfile::tempdir().unwrap();
    let folder = parent.path().join("locks");
    let builder: local::Builder = Local::builder(&folder);
    let store = builder.connect().await.unwrap();
    let id: StoreId = store.store_id();
    assert_eq!(Local::connect(&folder).await.unwrap().store_id(), id);
    let guard = Locker::new(store).acquire("a").await.unwrap();
    assert_eq!(guard.store_id(), id);
}

async fn local_elsewhere() -> Result<Option<LocalLease>> {
    Local::builder("/f").boot_id("id").time_namespace(1).connect().await.map(|_| None)
}

async fn postgres(
    claim: Claim,
    client: &mut tokio_postgres::Client,
) -> Result<Option<PostgresLease>> {
    let store = Postgres::connect("postgres://h/app").await?;
    let builder: postgres::Builder = Postgres::builder("postgres://h/app");
    let listen = Listen::At { host: "h".to_owned(), port: 5432 };
    let builder = builder.schema("s").table("t").password("p").listen(listen).call_limit(LIMIT);
    builder.listen(Listen::No).grant_to("role").init().await?;
    Postgres::builder("postgres://h/app").listen(Listen::Here).connect().await?;
    Postgres::builder("postgres://h/app").init_sql()?;
    let guarded: GuardedTransaction<'_> = store.transaction(claim.clone(), client).await?;
    guarded.commit().await?;
    store.transaction(claim.clone(), client).await?.rollback().await?;
    let transaction =
        client.transaction().await.map_err(|_| Error::new(cerrojo::ErrorKind::Lost, ""))?;
    store.enter(claim, &transaction).await?;
    Ok(None)
}

async fn redis() -> Result<Option<RedisLease>> {
    Redis::connect("redis://h").await?;
    let builder: redis::Builder = Redis::builder("redis://h");
    let formats = [
        redis::Format::Cerrojo,
        redis::Format::RedLockNet,
        redis::Format::Redsync,
        redis::Format::NodeRedlock,
        redis::Format::RedisPy,
    ];
    let builder = formats.into_iter().fold(builder, redis::Builder::format);
    let builder =
        builder.prefix("p").login(Some("u"), "p").overtake().replicas(1).call_limit(LIMIT);
    builder.connect().await.map(|_| None)
}

async fn redlock(error: Error) -> Result<Option<RedlockLease>> {
    Redlock::connect("redlock://a,b,c").await?;
    let builder: redlock::Builder = Redlock::builder(["redis://a", "redis://b", "redis://c"]);
    let builder = builder.ttl_max(Ttl::MAX).restart_grace(LIMIT).clock_deviation(LIMIT);
    builder.operation_time(LIMIT).node_limit(LIMIT).connect().await?;
    let source = std::error::Error::source(&error);
    if let Some(Summary { status, acquired, conflicted, failures, .. }) =
        source.and_then(|it| it.downcast_ref())
    {
        let _ = matches!(status, Status::Conflicted | Status::NoQuorum | Status::Expired);
        let _ = acquired + conflicted;
        for Failure { node, why, quarantined_until, .. } in failures {
            let _ = (node, why, quarantined_until);
        }
    }
    Ok(None)
}

async fn etcd(claim: Claim) -> Result<Option<EtcdStore>> {
    Etcd::connect("etcd://h").await?;
    let builder: etcd::Builder = Etcd::builder("etcd://h");
    let builder = builder.prefix("p").login("u", "p").sharing(Sharing::PerLock).call_limit(LIMIT);
    let store = builder.connect().await?;
    let held: HeldKey = store.held_key(claim).await?;
    let _ = (held.key(), held.create_revision());
    held.write(etcd::Writes::new().put("k", "v").delete("k")).await.map(|()| None)
}

async fn zookeeper(claim: Claim) -> Result<Option<ZooKeeperStore>> {
    ZooKeeper::connect("zookeeper://h").await?;
    let builder: zookeeper::Builder = ZooKeeper::builder("zookeeper://h");
    let builder = builder.login("u", "p").root("/r").format(zookeeper::Format::Curator).acl("auth");
    let store = builder.sharing(Sharing::PerTtl).call_limit(LIMIT).connect().await?;
    let held: HeldNode = store.held_node(claim).await?;
    let _ = held.path();
    let writes = zookeeper::Writes::new().create("/a", "x").set("/a", "y").delete("/a");
    held.write(writes).await.map(|()| None)
}
