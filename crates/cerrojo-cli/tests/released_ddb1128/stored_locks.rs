//! The locks that ddb1128 stored still stand, and can be used further. [`samples`] says how they were made.

use std::time::Duration;

use cerrojo::{AnyLocker, ErrorKind, LockName, OwnerId, Share};
use cerrojo_testbed::{EtcdServer, Request, ZooKeeperServer};
use serde_json::{Value, json};
use zookeeper_client::{Acls, Client, CreateMode};

use crate::{
    program::{LIMIT, Site},
    samples,
};

tests![
    zookeeper_keeps_its_shares needs "zkServer.sh",
    postgres_keeps_its_shares needs "postgres",
    postgres_keeps_its_shares_through_an_init needs "postgres",
    etcd_keeps_its_shares needs "etcd",
    redis_keeps_its_shares needs "redis-server",
    redlock_keeps_its_shares_and_knows_since_when needs "redis-server",
    restarted_redlock_nodes_keep_the_stored_grace_period needs "redis-server",
    the_embedded_store_keeps_its_shares,
    a_bucket_keeps_its_shares,
];

/// The sample is of another clock, so each lease starts its TTL anew.
async fn the_embedded_store_keeps_its_shares() {
    let folder = samples::copy_of("local");
    goes_on("local", &format!("local:{}", folder.path().display())).await;
}

/// Without the store's clock, a lease ends only when a client has watched it for a whole TTL.
async fn a_bucket_keeps_its_shares() {
    let folder = samples::copy_of("bucket");
    let url = format!("file://{}?clock_margin_ms=off", folder.path().display());
    goes_on("bucket", &url).await;
    let locks = cerrojo::connect(&url, Default::default()).await.unwrap();
    let freed = locks.try_acquire("freed").await.unwrap();
    assert!(freed.token().unwrap().get() > 1_885_681_825_611_776);
}

async fn postgres_keeps_its_shares() {
    let (_server, url, _client) = samples::postgres().await;
    goes_on("postgres", &url).await;
}

async fn postgres_keeps_its_shares_through_an_init() {
    let (_server, url, _client) = samples::postgres().await;
    Site::on(&url).expect(0, "store init");
    goes_on("postgres", &url).await;
}

async fn redis_keeps_its_shares() {
    let (_server, url) = samples::redis();
    goes_on("redis", &url).await;
}

/// The marks get the run ids of these servers. Only they show that the data are older than the grace period.
async fn redlock_keeps_its_shares_and_knows_since_when() {
    let (nodes, url) = samples::redlock(Duration::from_secs(7_200));
    for node in &nodes {
        let mark = node.command(&["GET", "cerrojo:kept"]).unwrap().to_string();
        let mark = format!("{} {}", node.info("run_id").unwrap(), mark.split_once(' ').unwrap().1);
        node.command(&["SET", "cerrojo:kept", &mark]).unwrap();
    }
    goes_on("redlock", &format!("{url}&restart_grace_ms=3600000")).await;
}

async fn restarted_redlock_nodes_keep_the_stored_grace_period() {
    let (_nodes, url) = samples::redlock(Duration::ZERO);
    let locks = AnyLocker::connect(&format!("{url}&restart_grace_ms=0")).await.unwrap();
    let refusal = locks.try_acquire("free").await.unwrap_err();
    assert_eq!(refusal.kind(), ErrorKind::Unavailable);
    assert!(refusal.to_string().contains("restart_grace"), "{refusal}");
}

/// Each key gets its lease id, its create revision and its version back. The store is moved to this cluster.
async fn etcd_keeps_its_shares() {
    let server = EtcdServer::start().unwrap();
    let post = |path: &str, body: Value| -> Value {
        let mut request = Request::new("POST", path);
        request.body = body.to_string().into_bytes();
        let response = request.send(server.port()).unwrap();
        assert_eq!(response.status(), 200, "{path}");
        serde_json::from_slice(response.body()).unwrap()
    };
    let header = |field: &str| -> u64 {
        post("/v3/maintenance/status", json!({}))["header"][field]
            .as_str()
            .unwrap()
            .parse()
            .unwrap()
    };
    let cluster = format!("{:x}", header("cluster_id"));
    let put = |entry: &Value| {
        let value = entry["value"].as_str().unwrap().replace("51c5c758df19be7a", &cluster);
        let (key, lease) = (entry["key"].as_str().unwrap(), entry["lease"].as_str().unwrap_or("0"));
        server.etcdctl(&["put", "--lease", lease, key, &value]).unwrap();
    };
    let entries = samples::objects(&samples::text("etcd.jsonl"));
    let mut leases = Vec::new();
    for entry in &entries {
        if let Some(lease) = entry["lease"].as_str().filter(|lease| !leases.contains(lease)) {
            let id = i64::from_str_radix(lease, 16).unwrap().to_string();
            post("/v3/lease/grant", json!({"ID": id, "TTL": 86_400}));
            leases.push(lease);
        }
        while header("revision") + 1 < entry["create_revision"].as_u64().unwrap() {
            post("/v3/kv/put", json!({"key": "eA=="}));
        }
        put(entry);
    }
    for entry in &entries {
        (1..entry["version"].as_u64().unwrap()).for_each(|_| put(entry));
    }
    goes_on("etcd", &format!("etcd://{}", server.address())).await;
}

/// A session of the test owns the entries. The transaction ids, which are the tokens, are brought as far as they were.
async fn zookeeper_keeps_its_shares() {
    let server = ZooKeeperServer::start().unwrap();
    let connector = Client::connector().with_session_timeout(Duration::from_secs(30));
    let client = connector.connect(&server.address()).await.unwrap();
    let persistent = CreateMode::Persistent.with_acls(Acls::anyone_all());
    let ephemeral = CreateMode::Ephemeral.with_acls(Acls::anyone_all());
    client.create("/other", b"", &persistent).await.unwrap();
    for node in samples::objects(&samples::text("zookeeper.jsonl")) {
        let czxid = node["czxid"].as_i64().unwrap();
        while client.set_data("/other", b"", None).await.unwrap().mzxid + 1 < czxid {}
        let (path, data) = (node["path"].as_str().unwrap(), node["data"].as_str().unwrap());
        let mode = if node["ephemeral"] == true { &ephemeral } else { &persistent };
        client.create(path, data.as_bytes(), mode).await.unwrap();
    }
    goes_on("zookeeper", &format!("zookeeper://{}", server.address())).await;
}

/// A grant of the sample.
struct Grant {
    name: LockName,
    owner: OwnerId,
    share: Share,
    token: Option<u64>,
    store: Option<String>,
}

async fn goes_on(store: &str, url: &str) {
    let grant = |it: &Value| Grant {
        name: it["name"].as_str().unwrap().parse().unwrap(),
        owner: it["owner"].as_str().unwrap().parse().unwrap(),
        share: it["share"].as_str().unwrap().parse().unwrap(),
        token: it["token"].as_str().map(|token| token.parse().unwrap()),
        store: it["store_id"].as_str().map(str::to_owned),
    };
    let grants = samples::objects(&samples::text(&format!("grants/{store}.jsonl")));
    let grants: Vec<Grant> = grants.iter().map(grant).collect();
    let locks = cerrojo::connect(url, Default::default()).await.unwrap();
    let (names, pid) = match store {
        "redlock" => (&["report", "catalog", "ledger"][..], 7_850),
        _ => (&["report", "catalog", "pool", "ledger"][..], 12_560),
    };
    for &name in names {
        let grants: Vec<&Grant> = grants.iter().filter(|it| it.name.as_str() == name).collect();
        let holders = locks.holders(name).await.unwrap();
        let seen: Vec<_> = holders.iter().map(|it| (it.share, it.token, it.broken)).collect();
        let stored: Vec<_> = grants.iter().map(|it| (it.share, it.token, false)).collect();
        assert_eq!(seen, stored, "{name}");
        assert!(holders.iter().all(|it| it.identity.pid == Some(pid)), "{holders:?}");
        name_goes_on(&locks, &grants).await;
    }
    locks.close(cerrojo::Deadline::after(LIMIT)).await.unwrap();
}

async fn name_goes_on(locks: &AnyLocker, grants: &[&Grant]) {
    let Grant { name, share, store, .. } = grants[0];
    let refuses = async |share: Share| {
        let refusal = locks.try_acquire(name).share(share).await.unwrap_err();
        assert_eq!(refusal.kind(), ErrorKind::Contended, "{name} {share}: {refusal}");
    };
    let mut highest = grants.iter().map(|it| it.token).max().unwrap();
    let mut admits = async |share: Share| {
        let guard = locks.try_acquire(name).share(share).await.unwrap();
        let token = guard.token().map(|token| token.get());
        assert!(highest.is_none() || token > highest, "{name}: {token:?} after {highest:?}");
        assert_eq!(&guard.store_id().map(|id| id.to_string()), store);
        highest = token;
        guard.release().await.unwrap();
    };
    match share {
        Share::Shared => admits(Share::Shared).await,
        Share::Permits(_) => {
            refuses(*share).await;
            admits(Share::permits(1, 3).unwrap()).await;
        }
        _ => refuses(Share::Shared).await,
    }
    for grant in grants {
        refuses(Share::Exclusive).await;
        let renewed = locks.renew(name, grant.owner, Duration::from_secs(30)).await.unwrap();
        let token = renewed.token().map(|token| token.get());
        assert_eq!((renewed.share(), token), (grant.share, grant.token), "{name}");
        locks.release(name, grant.owner).await.unwrap();
    }
    admits(Share::Exclusive).await;
    let late = locks.renew(name, grants[0].owner, Duration::from_secs(30)).await;
    assert_eq!(late.unwrap_err().kind(), ErrorKind::Lost, "{name}");
}
