//! One round of the protocol on each store that has servers of its own.

use std::{thread, time::Duration};

use cerrojo_testbed::{
    EtcdServer, KubeCluster, MySqlServer, PostgresServer, RedisServer, ZooKeeperServer,
};
use cerrojo_tests::{is_long, stores::KubeStore};
use libtest_mimic::Trial;
use serde_json::json;

use crate::{
    jobs,
    series::serve_one_owner,
    support::{Client, OWNER, STRANGER, cerrojo, needing, serve_on, text},
};

pub(crate) fn tests() -> Vec<Trial> {
    let mut all = vec![
        needing(&["zkServer.sh"], zookeeper_serves_a_round),
        needing(&["postgres"], postgres_serves_a_round),
        needing(&["etcd"], etcd_serves_a_round),
        needing(&["redis-server"], redis_serves_a_round),
        needing(&["redis-server"], redlock_serves_a_round),
        needing(&["redis-server"], a_job_whose_lease_ends_before_its_record_may_ask_again),
        needing(&["redis-server"], redlock_breaks_an_unlisted_holder_only_by_its_id),
    ];
    // These servers start slowly, and a bucket has the same queue.
    all.extend(is_long().then(|| needing(KubeCluster::PROGRAMS, kubernetes_serves_a_round)));
    all.extend(is_long().then(|| needing(MySqlServer::PROGRAMS, mysql_serves_a_round)));
    all
}

/// A call limit that is long enough for a busy machine.
const PATIENT: &str = "call_limit_ms=20000";

fn zookeeper_serves_a_round() {
    let builder = ZooKeeperServer::builder().fast().option("maxSessionTimeout", "3600000");
    let zookeeper = builder.start().unwrap();
    round(&format!("zookeeper://{}/locks?{PATIENT}", zookeeper.address()));
}

fn postgres_serves_a_round() {
    let postgres = PostgresServer::builder().fast().start().unwrap();
    postgres.create_role("locker", "SUPERUSER").unwrap();
    let store = format!("{}?{PATIENT}", postgres.url("locker", "app"));
    let init = cerrojo(&store, &["store", "init"]).output().unwrap();
    assert!(init.status.success(), "{init:?}");
    round(&store);
}

fn mysql_serves_a_round() {
    let mysql = MySqlServer::start().unwrap();
    let store = format!("{}?{PATIENT}", mysql.url());
    let init = cerrojo(&store, &["store", "init"]).output().unwrap();
    assert!(init.status.success(), "{init:?}");
    round(&store);
}

fn etcd_serves_a_round() {
    let etcd = EtcdServer::builder().fast().start().unwrap();
    round(&format!("etcd://{}/locks/?{PATIENT}", etcd.address()));
}

fn kubernetes_serves_a_round() {
    let cluster = KubeCluster::start().unwrap();
    round(&format!("{}&{PATIENT}", KubeStore::on(&cluster).unwrap().url));
}

fn redis_serves_a_round() {
    let redis = RedisServer::start().unwrap();
    round(&format!("redis://{}?{PATIENT}", redis.address()));
}

fn redlock() -> ([RedisServer; 3], String) {
    let nodes = [(); 3].map(|()| RedisServer::start().unwrap());
    let hosts = nodes.each_ref().map(RedisServer::address).join(",");
    (nodes, format!("redlock://{hosts}?restart_grace_ms=0&ttl_max_ms=600000&{PATIENT}"))
}

fn redlock_serves_a_round() {
    let (_nodes, store) = redlock();
    round(&store);
}

/// The first run of a job waits for each node, here for longer than its TTL.
fn a_job_whose_lease_ends_before_its_record_may_ask_again() {
    let (nodes, store) = redlock();
    let (_server, client) = serve_on(&store.replace(PATIENT, "call_limit_ms=3000"));
    let ask = |name, ttl| {
        client.post("once", &json!({"name": name, "key": "k", "ttl": ttl, "owner": OWNER}))
    };
    ask("before", "1m").ok();
    nodes[0].freeze().unwrap();
    ask("x", "2s").problem(503, "unavailable");
    nodes[0].thaw().unwrap();
    assert_eq!(ask("x", "1m").ok()["yours"], true);
}

/// The lease is on two of the three nodes, of which one is down.
fn redlock_breaks_an_unlisted_holder_only_by_its_id() {
    let ([refusing, down, up], store) = redlock();
    let (_server, client) = serve_on(&store);
    let key = "cerrojo:{x}";
    refusing.command(&["SET", key, "another client"]).unwrap();
    let grant = client.take("x");
    down.kill().unwrap();
    assert_eq!(client.post("break", &json!({"name": "x", "now": true})).ok()["holders"], json!([]));
    assert_eq!(up.command(&["EXISTS", key]).unwrap(), "1");
    let by_id = json!({"name": "x", "now": true, "holder": grant["owner"]});
    client.post("break", &by_id).problem(504, "indeterminate");
    assert_eq!(up.command(&["EXISTS", key]).unwrap(), "0");
}

fn round(store: &str) {
    let ((mut server, first), (mut other, second)) = (serve_on(store), serve_on(store));
    serve_one_owner(&server, [&first, &second]);
    retry_and_hand_over(&first, &second);
    hold_and_go(&first, &second);
    jobs::run_once(&first, &second);
    read_and_downgrade(&first, &second);
    take_permits(&first, &second, store);
    break_during_the_move(&first, &second);

    let grant = first.take("killed");
    let fields = json!({"name": "held", "ttl": "10m", "owner": STRANGER});
    let (cut, held) = first.hold(&fields);
    drop(cut);
    let _hold = first.hold(&fields);
    server.kill().unwrap();
    second.attempt("killed").problem(409, "contended");
    assert_eq!(second.renew(&grant).ok()["token"], grant["token"]);
    let (mut hold, again) = second.hold(&fields);
    assert_eq!(again["token"], held["token"]);

    let last = second.take("stopped");
    assert!(other.terminate().unwrap().success());
    hold.expect("reconnect");
    server.restart().unwrap();
    for grant in [&grant, &held, &last] {
        assert_eq!(first.renew(grant).ok()["token"], grant["token"]);
        first.release(grant).ok();
    }
    assert_eq!(first.get("/v1/locks").ok()["locks"], json!([]));
}

fn retry_and_hand_over(first: &Client, second: &Client) {
    let fields = json!({"name": "x", "ttl": "10m", "owner": OWNER, "label": "ours"});
    let grant = first.post("acquire", &fields).ok();
    let again = second.post("acquire", &fields).ok();
    assert!(again["owner"] == OWNER && again["token"] == grant["token"], "{again}");
    let holder = &second.attempt("x").problem(409, "contended")["holder"];
    assert!(holder["label"] == "ours" && holder["owner"] == OWNER[..8], "{holder}");

    let mut waiter = second.queue("acquire", &json!({"name": "x", "ttl": "10m"}));
    assert_eq!(second.renew(&grant).ok()["token"], grant["token"]);
    first.release(&grant).ok();
    let next = waiter.answer().ok();
    if let Some(token) = grant["token"].as_str() {
        assert!(text(&next["token"]).parse::<u64>().unwrap() > token.parse().unwrap());
    }
    first.renew(&grant).problem(410, "lost");
    first.post("break", &json!({"name": "x", "now": true})).ok();
    second.renew(&next).problem(410, "lost");
}

fn hold_and_go(first: &Client, second: &Client) {
    let mut events = second.events("?name=y");
    let (hold, _) = first.hold(&json!({"name": "y", "ttl": "10m"}));
    assert_eq!(events.event().0, "granted");
    let mut waiter = second.queue("acquire", &json!({"name": "y", "ttl": "10m"}));
    drop(hold);
    first.release(&waiter.answer().ok()).ok();
}

fn read_and_downgrade(first: &Client, second: &Client) {
    let writer = first.take("read");
    let fields = json!({"name": "read", "ttl": "10m", "share": "shared"});
    let waiter = second.queue("hold", &fields);
    second.post("downgrade", &json!({"name": "read", "owner": writer["owner"]})).ok();
    let mut hold = waiter.stream("application/x-ndjson");
    assert_eq!(hold.expect("granted")["share"], "shared");
    assert_eq!(first.renew(&writer).ok()["share"], "shared");
    let broken = second.post("break", &json!({"name": "read", "now": true})).ok();
    assert_eq!(broken["holders"].as_array().unwrap().len(), 2, "{broken}");
    hold.expect("lost");
    first.renew(&writer).problem(410, "lost");
}

fn take_permits(first: &Client, second: &Client, store: &str) {
    let ask = |client: &Client, share: &str| {
        client.post("acquire", &json!({"name": "gpu", "ttl": "10m", "wait": 0, "share": share}))
    };
    if store.starts_with("redlock:") {
        return ask(first, "1/3").invalid(422, "permits");
    }
    let grants = [ask(first, "1/3").ok(), ask(second, "2/3").ok()];
    ask(first, "1/3").problem(409, "contended");
    ask(first, "1/4").invalid(422, "in use with 3 permits");
    for grant in &grants {
        assert_eq!(first.renew(grant).ok()["share"], grant["share"]);
        second.release(grant).ok();
    }
}

/// On etcd and ZooKeeper, a lease moves out of the server's session 0.1 s after its grant.
fn break_during_the_move(first: &Client, second: &Client) {
    let break_after = |millis: u64| {
        let grant = second.take(&format!("moving/{millis}"));
        // No event tells when the move begins, so the breaks are spread around it.
        thread::sleep(Duration::from_millis(millis));
        let broken = first.post("break", &json!({"name": grant["name"], "now": true})).ok();
        assert_eq!(broken["holder"]["owner"], text(&grant["owner"])[..8], "{broken}");
        second.renew(&grant).problem(410, "lost");
    };
    thread::scope(|scope| {
        for start in 70..78 {
            scope.spawn(move || (start..130).step_by(8).for_each(break_after));
        }
    });
}
