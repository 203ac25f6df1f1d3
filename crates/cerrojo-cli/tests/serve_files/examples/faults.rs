//! The cases that each example must pass on real servers. The judge then looks for two holders in the history of each.

use std::{
    fs,
    net::TcpStream,
    sync::mpsc,
    time::{Duration, Instant},
};

use cerrojo_testbed::{
    Direction::{ToClient, ToServer},
    HttpServer, Nginx, RedisServer, Response,
};
use cerrojo_tests::{LONG, block_until, lock_server::LockServer, millis, rounds};
use serde_json::{Value, json};

use super::{
    scene::{DEFAULT, ENDLESS, LOST, SHORT, Scene, TAKEN, Terms},
    servers::{
        Pair, await_waiter, lock, port, post, proxy, server, stays_held, take, two_servers, waiter,
    },
};
use crate::support::{cerrojo, repository};

/// The released program, which `cargo xtask long rollout` builds.
pub(crate) const RELEASED: &str = "target/released/cerrojo-ddb1128";

pub(crate) fn clients_exclude_each_other_and_say_who_they_are(scene: &Scene) {
    let server = server();
    let ann = scene.start("ann", server.url(), ENDLESS);
    let token = ann.holds().unwrap();
    let bob = scene.start("bob", server.url(), ENDLESS);
    await_waiter(&server, "bob");
    let host = fs::read_to_string("/proc/sys/kernel/hostname").unwrap();
    let holder = lock(&server);
    assert_eq!((&holder["label"], &holder["token"]), (&json!("ann"), &json!(token.to_string())));
    assert_eq!((&holder["host"], &holder["pid"]), (&json!(host.trim()), &json!(ann.process.id())));
    ann.finishes();
    bob.finishes();
    assert_eq!(lock(&server)["held"], false);
}

pub(crate) fn is_imported_without_running_its_demo(scene: &Scene) {
    let server = server();
    scene.start("ann", server.url(), ENDLESS).finishes();
    assert!(!scene.events().contains("with token"));
}

pub(crate) fn tells_a_taken_lock_from_a_lost_one(scene: &Scene) {
    let server = server();
    scene.rival(&server).holds();
    let mut ann = scene.start("ann", server.url(), Terms { wait_seconds: 2, ..ENDLESS });
    assert_eq!(ann.exit_code(), TAKEN);
}

pub(crate) fn stops_before_a_break_at_expiry_frees_the_lock(scene: &Scene) {
    let server = server();
    let ann = scene.start("ann", server.url(), Terms { stop_ms: 500, ..SHORT });
    ann.holds();
    let rival = scene.rival(&server);
    assert_eq!(post(&server, "break", json!({}))["free"], "at_expiry");
    rival.holds();
    ann.fails();
}

pub(crate) fn wakes_its_work_and_reports_the_loss_after_a_break_now(scene: &Scene) {
    let server = server();
    let mut ann = scene.start("ann", server.url(), SHORT);
    ann.holds();
    ann.process.say("await").unwrap();
    let rival = scene.rival(&server);
    await_waiter(&server, "rival");
    scene.break_now(&server);
    rival.holds();
    assert_eq!(ann.process.wait(LONG).unwrap().code(), Some(LOST));
    assert!(!scene.errors().contains("is lost: the lock is lost"));
}

pub(crate) fn gives_its_work_time_to_stop_when_its_server_is_killed(scene: &Scene) {
    let (mut server, other) = two_servers();
    let ann = scene.start("ann", server.url(), Terms { ttl_seconds: 12, stop_ms: 1000, ..DEFAULT });
    ann.holds();
    let rival = scene.rival(&other);
    server.kill().unwrap();
    rival.holds();
    ann.fails();
}

pub(crate) fn stops_in_time_when_its_server_is_frozen(scene: &Scene) {
    let pair = Pair::start();
    let ann = scene.start("ann", pair.faulty.url(), SHORT);
    ann.holds();
    let rival = scene.rival(&pair.healthy);
    pair.faulty.stop().unwrap();
    rival.holds();
    pair.faulty.cont().unwrap();
    ann.fails();
}

pub(crate) fn keeps_its_lock_while_its_server_restarts(scene: &Scene) {
    let (mut server, other) = two_servers();
    let ann = scene.start("ann", server.url(), Terms { ttl_seconds: 20, ..DEFAULT });
    ann.holds();
    assert!(server.terminate().unwrap().success());
    block_until("it notices", || scene.errors().contains("retrying"));
    let before = server.log().len();
    server.restart().unwrap();
    block_until("it is back", || server.log()[before..].contains(r#""outcome":"ok""#));
    // This time the server is killed.
    server.restart().unwrap();
    stays_held(&other, 20);
    ann.finishes();
}

/// A server that stops promises the whole TTL, which is more than any other line of a hold does.
pub(crate) fn outlasts_a_long_restart_with_a_long_ttl(scene: &Scene) {
    let (mut server, other) = two_servers();
    let ann = scene.start("ann", server.url(), ENDLESS);
    ann.holds();
    assert!(server.terminate().unwrap().success());
    stays_held(&other, 20);
    server.restart().unwrap();
    ann.finishes();
}

pub(crate) fn outlasts_a_frozen_server_of_two(scene: &Scene) {
    outlasts(scene, freeze, one_url);
}

pub(crate) fn outlasts_a_killed_server_of_two(scene: &Scene) {
    outlasts(scene, kill, two_urls);
}

pub(crate) fn outlasts_a_cut_off_server_of_two(scene: &Scene) {
    outlasts(scene, cut_off, two_urls);
}

pub(crate) fn outlasts_a_frozen_server_behind_nginx(scene: &Scene) {
    outlasts(scene, freeze, nginx);
}

pub(crate) fn outlasts_a_killed_server_behind_nginx(scene: &Scene) {
    outlasts(scene, kill, nginx);
}

pub(crate) fn outlasts_a_cut_off_server_behind_nginx(scene: &Scene) {
    outlasts(scene, cut_off, nginx);
}

/// The holder began at the faulty server. A newcomer tries that one first.
fn outlasts(scene: &Scene, fault: fn(&mut Pair), way: fn([&str; 2]) -> (String, Option<Nginx>)) {
    let mut pair = Pair::start();
    let (url, _nginx) = way([pair.faulty.address(), pair.healthy.address()]);
    let ann = scene.start("ann", &url, DEFAULT);
    ann.holds();
    fault(&mut pair);
    let (since, bob) = (Instant::now(), scene.start("bob", &url, DEFAULT));
    await_waiter(&pair.healthy, "bob");
    stays_held(&pair.healthy, DEFAULT.ttl_seconds.saturating_sub(since.elapsed().as_secs()));
    ann.finishes();
    bob.finishes();
}

fn freeze(pair: &mut Pair) {
    pair.faulty.stop().unwrap();
}

fn kill(pair: &mut Pair) {
    pair.faulty.kill().unwrap();
}

fn cut_off(pair: &mut Pair) {
    pair.link.hold(ToServer).unwrap();
}

fn one_url([first, second]: [&str; 2]) -> (String, Option<Nginx>) {
    (format!("http://{first},{second}"), None)
}

fn two_urls([first, second]: [&str; 2]) -> (String, Option<Nginx>) {
    (format!("http://{first}/, http://{second}"), None)
}

fn nginx(servers: [&str; 2]) -> (String, Option<Nginx>) {
    let nginx = Nginx::before(&servers).unwrap();
    (nginx.url(), Some(nginx))
}

/// Among the requests of other clients, those of one client reach a server by chance.
pub(crate) fn outlasts_five_requests_in_a_row_to_a_frozen_server(scene: &Scene) {
    let pair = Pair::start();
    let mut servers = [pair.faulty.address(); 7];
    servers[6] = pair.healthy.address();
    let nginx = Nginx::before(&servers).unwrap();
    let ann = scene.start("ann", &nginx.url(), DEFAULT);
    ann.holds();
    pair.faulty.stop().unwrap();
    stays_held(&pair.healthy, DEFAULT.ttl_seconds);
    // The server wakes, and believes that the lease of its hold has run out.
    pair.faulty.cont().unwrap();
    stays_held(&pair.healthy, 2);
    ann.finishes();
}

pub(crate) fn counts_a_late_answer_or_line_from_its_request(scene: &Scene) {
    let (mut server, other) = two_servers();
    let (proxy, url) = proxy(&server);
    let ann = scene.start("ann", &url, SHORT);
    ann.holds();
    let rival = scene.rival(&other);
    // The delay is longer than the grace period.
    proxy.delay(ToClient, millis(3000)).unwrap();
    let before = proxy.counts().unwrap().to_client.arrived;
    proxy.await_counts(LONG, move |counts| counts.to_client.arrived > before).unwrap();
    proxy.hold(ToServer).unwrap();
    server.kill().unwrap();
    rival.holds();
    ann.fails();
}

pub(crate) fn does_not_work_on_a_grant_that_comes_after_its_end(scene: &Scene) {
    let (mut server, other) = two_servers();
    let (proxy, url) = proxy(&server);
    proxy.hold(ToClient).unwrap();
    let mut ann = scene.start("ann", &url, Terms { ttl_seconds: 3, ..DEFAULT });
    block_until("the grant", || lock(&other)["held"] == true);
    proxy.await_counts(LONG, |counts| counts.to_client.arrived > 0).unwrap();
    server.kill().unwrap();
    scene.rival(&other).holds();
    proxy.flow(ToClient).unwrap();
    proxy.lead_to(port(&other)).unwrap();
    block_until("it gives up, or waits again", || {
        ann.process.wait(Duration::ZERO).is_ok() || waiter(&other, "ann").is_some()
    });
    assert_eq!(ann.said("holding"), None);
}

pub(crate) fn finds_its_grant_again_when_the_answer_is_lost(scene: &Scene) {
    let server = server();
    let (proxy, url) = proxy(&server);
    proxy.cut_after(ToClient, 0).unwrap();
    scene.start("ann", &url, ENDLESS).finishes();
    assert_eq!(lock(&server)["held"], false);
}

pub(crate) fn waits_and_holds_with_a_round_trip_of_800_ms(scene: &Scene) {
    let server = server();
    let (proxy, url) = proxy(&server);
    proxy.delay(ToClient, millis(400)).unwrap();
    proxy.delay(ToServer, millis(400)).unwrap();
    let release = take(&server);
    let ann = scene.start("ann", &url, Terms { ttl_seconds: 12, ..DEFAULT });
    has_waited(&server, "ann", 5);
    release();
    ann.holds();
    stays_held(&server, 12);
    ann.finishes();
    assert_eq!(lock(&server)["held"], false);
}

pub(crate) fn keeps_its_place_for_longer_than_the_idle_limit_of_a_proxy(scene: &Scene) {
    let (server, other) = two_servers();
    let servers = [server.address(), other.address()];
    let nginx = Nginx::with_directives(&servers, "proxy_read_timeout 5s;").unwrap();
    let release = take(&server);
    let ann = scene.start("ann", &nginx.url(), DEFAULT);
    await_waiter(&server, "ann");
    let rival = scene.rival(&server);
    has_waited(&server, "rival", 12);
    release();
    ann.holds();
    stays_held(&server, 6);
    ann.finishes();
    rival.holds();
    assert_eq!(nginx.errors(), "");
}

#[track_caller]
fn has_waited(server: &LockServer, label: &str, seconds: u64) {
    let waited_ms = || waiter(server, label)?["waited_for_ms"].as_u64();
    block_until("a long wait", || waited_ms() > Some(seconds * 1000));
}

pub(crate) fn does_no_work_beside_the_next_holder_when_it_is_frozen(scene: &Scene) {
    let server = server();
    let mut ann = scene.start("ann", server.url(), SHORT);
    ann.holds();
    ann.freeze();
    // The connection of the shell example would keep the lock.
    post(&server, "break", json!({}));
    scene.rival(&server).holds();
    // The step is due as soon as the client wakes.
    ann.process.say("step").unwrap();
    ann.process.thaw().unwrap();
    ann.fails();
}

pub(crate) fn leaves_the_queue_while_it_is_frozen(scene: &Scene) {
    let server = server();
    let release = take(&server);
    let ann = scene.start("ann", server.url(), ENDLESS);
    await_waiter(&server, "ann");
    ann.process.freeze().unwrap();
    block_until("it has left", || waiter(&server, "ann").is_none());
    ann.process.thaw().unwrap();
    await_waiter(&server, "ann");
    release();
    ann.finishes();
}

pub(crate) fn signals_and_fails_a_check_after_the_block_before_it_releases(scene: &Scene) {
    let server = server();
    let (proxy, url) = proxy(&server);
    let mut ann = scene.start("ann", &url, ENDLESS);
    ann.holds();
    proxy.refuse().unwrap();
    proxy.cut().unwrap();
    ann.process.hang_up();
    ann.says("stopping");
    proxy.accept().unwrap();
    assert_eq!(ann.exit_code(), 0);
    // This shows that the client was still trying to release.
    assert_eq!(lock(&server)["held"], false);
}

/// The client's URL begins to lead to another store, where its owner has a later grant.
pub(crate) fn sees_another_token_as_a_loss(scene: &Scene) {
    let (server, other) = (server(), server());
    // The client's first request shows its owner id.
    let (owners, owner) = mpsc::channel();
    let busy = HttpServer::start(move |request| {
        drop(owners.send(serde_json::from_slice::<Value>(&request.body).unwrap()["owner"].take()));
        Some(Response::new(503, &[], json!({"kind": "unavailable"}).to_string()))
    });
    let (busy, (proxy, url)) = (busy.unwrap(), proxy(&server));
    let lead_to = |port| proxy.lead_to(port).and_then(|()| proxy.cut()).unwrap();
    lead_to(busy.port());
    let ann = scene.start("ann", &url, Terms { ttl_seconds: 12, ..DEFAULT });
    let owner = owner.recv_timeout(LONG).unwrap();
    lead_to(port(&server));
    ann.holds();
    take(&other)();
    post(&other, "acquire", json!({"owner": owner, "ttl": 600}));
    lead_to(port(&other));
    ann.says("stopped");
    ann.fails();
    assert!(scene.errors().contains("its token changed"));
}

/// There is room for renewals, and for no hold.
pub(crate) fn keeps_its_lock_at_a_server_whose_connections_are_taken(scene: &Scene) {
    let limits = ["--connections-max", "160", "--request-time", "5m"];
    let server = LockServer::start(cerrojo(), &limits).unwrap();
    let (proxy, url) = proxy(&server);
    let ann = scene.start("ann", &url, SHORT);
    ann.holds();
    let _silent: Vec<_> = (0..141).map(|_| TcpStream::connect(server.address()).unwrap()).collect();
    proxy.cut().unwrap();
    stays_held(&server, SHORT.ttl_seconds + 2);
    ann.finishes();
}

/// The lock is free when the server can be reached again.
pub(crate) fn does_not_take_a_lost_lock_again_after_an_outage(scene: &Scene) {
    let pair = Pair::start();
    let (proxy, url) = proxy(&pair.healthy);
    let ann = scene.start("ann", &url, ENDLESS);
    ann.holds();
    proxy.refuse().and_then(|()| proxy.cut()).unwrap();
    block_until("a request fails", || scene.errors().matches("retrying").count() > 1);
    scene.break_now(&pair.healthy);
    proxy.accept().unwrap();
    ann.says("stopped");
    ann.fails();
}

pub(crate) fn waits_and_holds_at_a_released_server(scene: &Scene) {
    let server = LockServer::start(&repository(RELEASED), &[]).unwrap();
    let release = take(&server);
    let ann = scene.start("ann", server.url(), SHORT);
    // The released server lists no waiters.
    stays_held(&server, 6);
    release();
    ann.holds();
    stays_held(&server, 12);
    ann.finishes();
    assert_eq!(lock(&server)["held"], false);
}

/// At the released server, the shell example sends a fresh request every few seconds, long before a renewal could show the break.
pub(crate) fn does_not_take_a_broken_lock_again_on_a_store_without_tokens(scene: &Scene) {
    let redis = RedisServer::start().unwrap();
    let store = ["--store", &format!("redis://{}", redis.address())];
    let [server, other] =
        [(); 2].map(|()| LockServer::start(&repository(RELEASED), &store).unwrap());
    let ann = scene.start("ann", server.url(), ENDLESS);
    ann.holds();
    scene.break_now(&other);
    ann.says("stopped");
    ann.fails();
}

pub(crate) fn stops_its_command_in_time_when_it_is_killed(scene: &Scene) {
    let server = server();
    let ann = scene.start("ann", server.url(), Terms { stop_ms: 500, ..SHORT });
    ann.holds();
    // `kill` would also end the input of the command.
    let pid = rustix::process::Pid::from_raw(ann.process.id().try_into().unwrap()).unwrap();
    rustix::process::kill_process(pid, rustix::process::Signal::KILL).unwrap();
    scene.rival(&server).holds();
    ann.says("stopped");
}

pub(crate) fn stops_its_command_before_it_releases_when_it_is_terminated(scene: &Scene) {
    let server = server();
    let ann = scene.start("ann", server.url(), Terms { stop_ms: 1000, ..ENDLESS });
    ann.holds();
    let rival = scene.rival(&server);
    ann.process.terminate().unwrap();
    rival.holds();
}

/// The allowance for drift would use up the validity of one request after 100 TTLs.
pub(crate) fn holds_for_many_ttls(scene: &Scene) {
    let (server, (ttl_seconds, ttls)) = (server(), rounds((SHORT.ttl_seconds, 4), (3, 200)));
    let ann = scene.start("ann", server.url(), Terms { ttl_seconds, ..DEFAULT });
    ann.holds();
    stays_held(&server, ttl_seconds * ttls);
    ann.finishes();
}
