//! A store's password and certificates change while the server runs.

use cerrojo_testbed::{Certificates, Proxy, RedisServer};
use cerrojo_tests::lock_server::LockServer;
use libtest_mimic::Trial;
use serde_json::json;

use crate::support::{Client, Files, logged, needing, refusal, serve, serve_on, test, until};

pub(crate) fn tests() -> Vec<Trial> {
    vec![
        needing(&["redis-server"], a_hold_outlives_the_old_password),
        needing(&["redis-server"], a_hold_outlives_the_old_certificates),
        needing(&["redis-server"], a_password_that_fails_is_tried_again),
        needing(&["redis-server"], a_waiter_stays_on_the_old_connection),
        needing(&["redis-server"], a_waiter_whose_old_connection_fails_is_told_to_ask_again),
        test(another_store_is_refused),
        test(a_store_file_is_read_as_people_save_it),
    ]
}

struct Site {
    server: LockServer,
    client: Client,
    redis: RedisServer,
    files: Files,
}

impl Site {
    /// Redis has the user `old`.
    fn start() -> Self {
        let (redis, files) = (RedisServer::start().unwrap(), Files::new());
        add_user(&redis, "old");
        let (server, client) = serve(&["--store-file", &files.put("store", url(&redis, "old"))]);
        Self { server, client, redis, files }
    }

    fn log_in_as(&self, user: &str) {
        self.files.put("store", url(&self.redis, user));
    }
}

fn add_user(redis: &RedisServer, user: &str) {
    redis
        .command(&["ACL", "SETUSER", user, "on", &format!(">hush-{user}"), "~*", "&*", "+@all"])
        .unwrap();
}

fn url(redis: &RedisServer, user: &str) -> String {
    format!("redis://{user}:hush-{user}@{}?call_limit_ms=20000\n", redis.address())
}

/// Opens a hold, and checks that it is renewed after `rotate` and frees its lock at its end.
fn hold_through(client: &Client, rotate: impl FnOnce()) {
    let grant = client.take("acquired");
    let (hold, _) = client.hold(&json!({"name": "held", "ttl": "21s"}));
    let (long_hold, _) = client.hold(&json!({"name": "long", "ttl": "10m"}));
    let mut events = client.events("?name=new");
    rotate();
    until("the store answers", || client.renew(&grant).status == 200);
    client.await_renewal("held");
    client.take("new");
    assert_eq!(events.event().0, "granted");
    drop((hold, long_hold));
    client.await_free("long");
}

fn a_hold_outlives_the_old_password() {
    let site = Site::start();
    hold_through(&site.client, || {
        add_user(&site.redis, "new");
        site.log_in_as("new");
        site.client.await_reload("store", "ok");
        // This also closes the user's connections.
        site.redis.command(&["ACL", "DELUSER", "old"]).unwrap();
    });
    assert!(!site.server.log().contains("hush-"));
}

fn a_hold_outlives_the_old_certificates() {
    let (old, new, files) =
        (Certificates::new().unwrap(), Certificates::new().unwrap(), Files::new());
    let redis = RedisServer::builder().mutual_tls(&old).start().unwrap();
    let install = |certificates: &Certificates| {
        let ca = files.copy("ca.pem", &certificates.authority());
        let cert = files.copy("client.pem", &certificates.client());
        format!("ca={ca}&cert={cert}&key={}", files.copy("client.key", &certificates.client_key()))
    };
    let (_server, client) =
        serve_on(&format!("rediss://{}?{}&call_limit_ms=20000", redis.address(), install(&old)));
    hold_through(&client, || {
        let paths = [new.authority(), new.server(), new.server_key()];
        let [ca, cert, key] = paths.each_ref().map(|path| path.to_str().unwrap());
        let set =
            ["CONFIG", "SET", "tls-ca-cert-file", ca, "tls-cert-file", cert, "tls-key-file", key];
        redis.command(&set).unwrap();
        let listed = redis.command(&["CLIENT", "LIST"]).unwrap().to_string();
        install(&new);
        client.await_reload("store", "ok");
        for id in listed.split_whitespace().filter_map(|field| field.strip_prefix("id=")) {
            redis.command(&["CLIENT", "KILL", "ID", id]).unwrap();
        }
    });
}

fn a_password_that_fails_is_tried_again() {
    let site = Site::start();
    site.log_in_as("new");
    site.client.await_reload("store", "failed");
    until("a warning is logged", || {
        logged(&site.server).iter().any(|line| line["level"] == "WARN")
    });
    let grant = site.client.take("x");
    add_user(&site.redis, "new");
    site.client.await_reload("store", "ok");
    site.redis.command(&["ACL", "DELUSER", "old"]).unwrap();
    site.client.release(&grant).ok();
    assert!(!site.server.log().contains("hush-"));
}

fn a_waiter_whose_old_connection_fails_is_told_to_ask_again() {
    let (redis, files) = (RedisServer::start().unwrap(), Files::new());
    let old = Proxy::start(redis.port()).unwrap();
    let url = |address| format!("redis://{address}?call_limit_ms=20000");
    let (_server, client) = serve(&["--store-file", &files.put("store", url(old.address()))]);
    let _grant = client.take("x");
    let mut waiter = client.queue("acquire", &json!({"name": "x", "wait": "10m"}));
    files.put("store", url(redis.address()));
    client.await_reload("store", "ok");
    old.refuse().unwrap();
    old.reset().unwrap();
    let answer = waiter.answer();
    // A request that was under way when the connection ended has an unknown outcome.
    let (status, kind) =
        if answer.status == 504 { (504, "indeterminate") } else { (503, "unavailable") };
    answer.problem(status, kind);
}

fn a_waiter_stays_on_the_old_connection() {
    let site = Site::start();
    let grant = site.client.take("x");
    let mut waiter = site.client.queue("acquire", &json!({"name": "x"}));
    add_user(&site.redis, "new");
    site.log_in_as("new");
    site.client.await_reload("store", "ok");
    site.client.release(&grant).ok();
    site.client.release(&waiter.answer().ok()).ok();
    let connections = || site.redis.command(&["CLIENT", "LIST"]).unwrap().to_string();
    until("the old connections are closed", || !connections().contains("user=old"));
}

fn another_store_is_refused() {
    let files = Files::new();
    let store = |folder| files.put("store", format!("local:{}", files.path(folder)));
    let (_server, client) = serve(&["--store-file", &store("first")]);
    let grant = client.take("x");
    store("second");
    client.await_reload("store", "failed");
    assert_eq!(client.renew(&grant).ok()["store_id"], grant["store_id"]);
}

fn a_store_file_is_read_as_people_save_it() {
    let files = Files::new();
    let store = format!("local:{}", files.path("locks"));
    let (_server, client) =
        serve(&["--store-file", &files.put("store", format!("\u{feff}{store} \r\n\r\n"))]);
    client.take("x");
    assert_eq!(serve_on(&store).1.look("x")["held"], true);

    assert!(refusal(&["--store-file", &files.put("blank", "\n")]).contains("blank"));
    assert!(refusal(&["--store-file", &files.path("missing")]).contains("missing"));
    refusal(&["--store-file", &files.put("two", format!("{store}\n{store}\n"))]);
}
