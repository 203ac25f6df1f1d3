//! The new stores, and the new settings of the earlier ones. What needs a server has to compile.
#![allow(dead_code, reason = "it has to compile")]

use std::{io, sync::Arc, time::Duration};

use cerrojo::{
    ApproximateStore, Claim, Error, FencedLocker, FencingToken, Initialized, Locker, NoToken,
    Result, StoreId,
    backend::{
        bucket::{self, Bucket, BucketLease},
        etcd::EtcdSession,
        http::{Http, HttpLease},
        local,
        postgres::{GuardStatement, Postgres},
        redis,
        zookeeper::{self, ZooKeeperSession},
    },
    conformance::{Call, Capabilities, Capability, Fault},
    sessions::Session,
    spi::Backend,
};
use object_store::memory::InMemory;

use crate::{locks::LONG, program::Site, samples};

tests![a_bucket_is_a_store, a_server_is_a_store, the_suite_has_more_capabilities_and_faults];

async fn a_bucket_is_a_store() {
    fn leases(_: &impl Backend<Lease = BucketLease>) {}
    let folder = samples::folder();
    let url = format!("file://{}", folder.path().display());
    let builder: bucket::Builder = Bucket::builder(&url).variables([("NAME", "value")]);
    let store: Bucket =
        builder.poll(Duration::from_millis(10)).clock_margin(Some(LONG)).init().await.unwrap();
    leases(&store);
    let id: StoreId = store.store_id();
    assert_eq!(Bucket::connect(&url).await.unwrap().store_id(), id);
    assert_eq!(Bucket::builder(&url).clock_margin(None).connect().await.unwrap().store_id(), id);
    assert_eq!(Locker::new(store.clone()).acquire("a").await.unwrap().store_id(), id);
    let _: bucket::Builder = Bucket::from_client(Arc::new(InMemory::new()), "locks");
}

async fn a_server_is_a_store() {
    fn leases(_: &impl Backend<Lease = HttpLease<FencingToken>>) {}
    let site = Site::new();
    let (_server, port) = site.serve("");
    let store: Http<FencingToken> =
        Http::connect(&format!("http://{}", port.address())).await.unwrap();
    leases(&store);
    let guard = FencedLocker::new(store.clone()).acquire("a").ttl(LONG).shared().await.unwrap();
    assert_eq!(site.json(0, "show a")["token"], guard.token().get().to_string());
    guard.release().await.unwrap();
}

async fn the_suite_has_more_capabilities_and_faults() {
    let all = [
        Capability::PromisesStand,
        Capability::OutlivesRuntime,
        Capability::ListsWaiters,
        Capability::Readers,
        Capability::Permits,
        Capability::Push,
    ];
    let can = all.into_iter().fold(Capabilities::none(), Capabilities::with).with_releases_max(1);
    assert!(all.into_iter().all(|one| can.has(one)));
    let _ = [Call::GiveBack, Call::Resume, Call::Release];
    let _ = [Fault::LosesReply, Fault::HangsAfter, Fault::Delays(LONG), Fault::DelaysReply(LONG)];
}

async fn approximate(url: &str) -> Result<impl ApproximateStore> {
    let store: Http<NoToken> = Http::connect_approximate(url).await?;
    Ok(store)
}

async fn postgres(url: &str, claim: Claim) -> Result<Option<Error>> {
    let builder = Postgres::builder(url).password_from(|| Ok::<String, io::Error>(String::new()));
    let statement: GuardStatement = builder.connect().await?.guard_statement(claim)?.clone();
    let _: (&str, &str, &str, i64) =
        (statement.sql(), statement.name(), statement.owner(), statement.token());
    Ok(statement.refusal("CR002", Some("detail"), None))
}

fn the_rest(etcd: EtcdSession, zookeeper: ZooKeeperSession) {
    fn session(_: impl Session) {}
    session(etcd);
    session(zookeeper);
    let _: [Duration; 2] = [local::TICK, redis::TICK];
    let _ = (redis::Format::Rslock, zookeeper::Format::Cerrojo, zookeeper::Format::Kazoo);
    let _ = [Initialized::Tables, Initialized::Nothing, Initialized::Bucket];
}
