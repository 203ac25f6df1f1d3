//! A wait as a series of short requests, and other requests that one owner sends to two servers.

use std::{
    mem,
    path::Path,
    thread,
    time::{Duration, Instant},
};

use cerrojo::{OwnerId, spi::PLACE_KEPT};
use cerrojo_testbed::{Direction, Proxy, RedisServer};
use cerrojo_tests::lock_server::LockServer;
use libtest_mimic::Trial;
use serde_json::{Value, json};

use crate::support::{
    Answer, Client, OWNER, Stream, assert_fields, beside, cerrojo, logged, logged_in, needing,
    serve, serve_on, test, text, until,
};

pub(crate) fn tests() -> Vec<Trial> {
    vec![
        test(two_servers_on_the_embedded_store_serve_one_owner),
        test(two_servers_on_a_bucket_serve_one_owner),
        test(a_place_in_memory_outlasts_its_requests),
        test(a_wait_ends_with_a_grant_or_at_its_deadline),
        test(a_request_that_resumes_does_not_ask_the_store_anew),
        test(a_hold_waits_by_short_requests),
        test(a_short_request_needs_an_owner),
        needing(&["redis-server"], retries_that_come_faster_than_the_store_answers_do_not_pile_up),
        needing(&["redis-server"], a_short_request_stays_open_for_a_call_to_the_store),
        needing(
            &["redis-server"],
            a_request_with_another_deadline_goes_on_with_the_call_to_the_store,
        ),
        needing(&["redis-server"], a_retry_is_not_refused_at_the_deadline_of_the_request_before),
        needing(&["redis-server"], a_retry_with_a_later_deadline_keeps_the_place),
        needing(&["redis-server"], a_retry_with_a_later_deadline_hears_that_its_lease_is_broken),
        needing(&["redis-server"], copies_of_a_renewal_reach_a_slow_store_one_at_a_time),
        needing(&["redis-server"], a_renewal_behind_one_that_hangs_is_answered),
    ]
}

/// Two servers on one store.
#[derive(Clone, Copy)]
struct Pair<'a> {
    /// The first server's log.
    log: &'a Path,
    clients: [&'a Client; 2],
    /// On Redlock, a waiter that asks again just after a release overtakes the one that was notified.
    keeps_order: bool,
}

/// Runs all cases that depend on the store, side by side. Each leaves its lock free.
pub(crate) fn serve_one_owner(first: &LockServer, clients: [&Client; 2]) {
    let is_redlock = first.store().unwrap().starts_with("redlock:");
    let pair = Pair { log: &first.log_file(), clients, keeps_order: !is_redlock };
    let share = if is_redlock { "shared" } else { "1/4" };
    thread::scope(|scope| {
        scope.spawn(|| a_place_is_kept_from_server_to_server(pair, "exclusive"));
        scope.spawn(|| a_place_is_kept_from_server_to_server(pair, share));
        scope.spawn(|| a_writer_that_stops_asking_keeps_no_reader_out(pair));
        scope.spawn(|| a_waiter_that_stops_asking_is_not_granted_its_ttl(pair));
        scope.spawn(|| a_request_at_two_servers_gets_one_share(pair, share));
        scope.spawn(|| a_removed_waiter_hears_of_it(pair));
        scope.spawn(|| a_removal_between_two_requests_is_kept_for_the_next(pair));
        scope.spawn(|| a_cancellation_between_two_requests_ends_the_place(pair));
        scope.spawn(|| an_owner_with_the_holders_first_digits_waits(pair));
        scope.spawn(|| a_late_release_leaves_a_renewed_lease_alone(pair));
        scope.spawn(|| a_hold_that_has_gone_on_elsewhere_releases_nothing(pair));
        scope.spawn(|| a_hold_that_only_its_server_has_renewed_is_released(pair, "exclusive"));
        scope.spawn(|| a_hold_that_only_its_server_has_renewed_is_released(pair, "shared"));
    });
}

fn asking(name: &str, share: &str) -> Value {
    let owner = OwnerId::random().to_hex();
    json!({"name": name, "share": share, "ttl": "10m", "owner": owner, "answer_within": "300ms"})
}

fn with(fields: &Value, key: &str, value: impl Into<Value>) -> Value {
    let mut fields = fields.clone();
    fields[key] = value.into();
    fields
}

#[track_caller]
fn not_yet(answer: &Answer) -> Value {
    assert_eq!(answer.status, 202, "{answer:?}");
    serde_json::from_str(&answer.body).unwrap()
}

/// Asks until the store has queued the owner. Returns the last answer.
#[track_caller]
fn queue(client: &Client, fields: &Value) -> Value {
    let mut answer = Value::Null;
    until("it is queued", || {
        answer = not_yet(&client.post("acquire", fields));
        answer["queued"] == true
    });
    answer
}

/// Asks the servers in turn, until the answer is not 202.
#[track_caller]
fn outcome(pair: Pair<'_>, fields: &Value) -> Answer {
    let (mut clients, mut last) = (pair.clients.iter().cycle(), None);
    until("the wait ends", || {
        last.insert(clients.next().unwrap().post("acquire", fields)).status != 202
    });
    last.unwrap()
}

fn waiters(client: &Client, name: &str) -> Vec<Value> {
    client.get(&format!("/v1/waiters?name={name}")).ok()["waiters"].as_array().unwrap().clone()
}

fn is_of(waiter: &Value, fields: &Value) -> bool {
    waiter["id"] == text(&fields["owner"])[..8]
}

fn a_place_is_kept_from_server_to_server(pair: Pair<'_>, share: &str) {
    until("it keeps its place", || stays_before_a_later_waiter(pair, share));
}

/// False: the place was lost just after two steps that together took longer than [`PLACE_KEPT`], as the protocol allows.
fn stays_before_a_later_waiter(pair: Pair<'_>, share: &str) -> bool {
    let (name, [first, second]) = (format!("kept-{}", share.len()), pair.clients);
    let (holder, ours) = (first.take(&name), asking(&name, share));
    let mut answered = vec![Instant::now()];
    let mut resume = queue(first, &ours)["resume"].clone();
    let mut step = |(client, resumes): (&Client, bool)| {
        let fields = with(&ours, "resume", if resumes { resume.take() } else { Value::Null });
        resume = not_yet(&client.post("acquire", &fields))["resume"].take();
        answered.push(Instant::now());
        waiters(second, &name)
    };
    let later = second.begin("acquire", &json!({"name": name, "ttl": "10m"}));
    until("both wait", || step((first, true)).len() == 2);
    // Every order of two servers, with and without `resume`, for longer than any store keeps a place by itself.
    let mut steps =
        [(first, true), (second, true), (second, true), (second, false), (first, false)]
            .into_iter()
            .cycle();
    let is_first = |waiters: &[Value]| waiters.len() == 2 && is_of(&waiters[0], &ours);
    let mut last = Vec::new();
    until("it has waited for long", || {
        last = step(steps.next().unwrap());
        !is_first(&last) || last[0]["waited_for_ms"].as_u64().unwrap() > 8_000
    });
    // A loss can show a few steps late.
    answered.drain(..answered.len().saturating_sub(4));
    answered.push(Instant::now());
    assert!(is_first(&last) || has_slow_step(&answered), "{last:?}");
    answered.pop();

    let mut later = pair.keeps_order.then_some(later);
    if later.is_none() {
        until("the later one has left", || {
            waiters(second, &name).iter().all(|it| is_of(it, &ours))
        });
    }
    first.release(&holder).ok();
    let (mut clients, mut is_overtaken) = (pair.clients.iter().cycle(), false);
    until("one of them is granted", || {
        let answer = clients.next().unwrap().post("acquire", &ours);
        let seen = second.look(&name);
        answered.push(Instant::now());
        assert!(matches!(answer.status, 200 | 202), "{answer:?}");
        is_overtaken = seen["held"] == true && seen["owner"] != text(&ours["owner"])[..8];
        answer.status == 200 || is_overtaken
    });
    assert!(!is_overtaken || has_slow_step(&answered), "the later waiter is granted first");
    if let Some(mut later) = later.take_if(|_| is_overtaken) {
        first.release(&later.answer().ok()).ok();
    }
    let grant = outcome(pair, &ours).ok();
    assert_eq!(second.look(&name)["holders"].as_array().unwrap().len(), 1);
    assert_eq!(first.renew(&grant).ok()["token"], grant["token"]);
    second.release(&grant).ok();
    if let Some(mut later) = later {
        first.release(&later.answer().ok()).ok();
    }
    is_first(&last) && !is_overtaken
}

/// Compares each answer with the one after next, since the server may have sent it well before it was read.
fn has_slow_step(answered: &[Instant]) -> bool {
    answered.windows(3).any(|steps| steps[2] - steps[0] > PLACE_KEPT)
}

fn a_writer_that_stops_asking_keeps_no_reader_out(pair: Pair<'_>) {
    let [first, second] = pair.clients;
    let reading = json!({"name": "behind", "share": "shared", "ttl": "10m"});
    let reader = first.post("acquire", &reading).ok();
    queue(first, &asking("behind", "exclusive"));
    second.release(&second.post("acquire", &reading).ok()).ok();
    first.release(&reader).ok();
}

/// The waiter's last request is still open when the lock becomes free for it.
fn a_waiter_that_stops_asking_is_not_granted_its_ttl(pair: Pair<'_>) {
    let [first, second] = pair.clients;
    let (holder, ours) = (first.take("frozen"), asking("frozen", "exclusive"));
    queue(first, &ours);
    let mut open = first.begin("acquire", &with(&ours, "answer_within", "3s"));
    let mut next = second.begin("acquire", &json!({"name": "frozen", "ttl": "10m"}));
    until("the next one waits", || waiters(second, "frozen").iter().any(|it| !is_of(it, &ours)));
    second.release(&holder).ok();
    let answer = open.answer();
    // The request may have reached the store only after the release.
    if answer.status == 200 {
        first.release(&answer.ok()).ok();
    }
    second.release(&next.answer().ok()).ok();
}

fn a_request_at_two_servers_gets_one_share(pair: Pair<'_>, share: &str) {
    let [first, _] = pair.clients;
    for is_held in [false, true].repeat(4) {
        let writer = is_held.then(|| first.take("twice"));
        let owner = OwnerId::random().to_hex();
        let fields = json!({"name": "twice", "share": share, "ttl": "10m", "owner": owner});
        let requests = pair.clients.map(|client| client.begin("acquire", &fields));
        if let Some(writer) = writer {
            until("it waits", || !waiters(first, "twice").is_empty());
            first.release(&writer).ok();
        }
        let [one, other] = requests.map(|mut request| match request.answer() {
            // Redlock's nodes may disagree while the other request votes.
            answer if answer.status == 503 => first.post("acquire", &fields).ok(),
            answer => answer.ok(),
        });
        assert_eq!(one["token"], other["token"]);
        assert_eq!(first.look("twice")["holders"].as_array().unwrap().len(), 1);
        assert_eq!(first.renew(&one).ok()["token"], one["token"]);
        first.release(&one).ok();
        assert_eq!(first.look("twice")["held"], false);
    }
}

fn a_removed_waiter_hears_of_it(pair: Pair<'_>) {
    let [first, second] = pair.clients;
    let (holder, ours) = (first.take("removed"), asking("removed", "exclusive"));
    // The news is missed if it comes between two requests, and the waiter then joins again.
    until("it hears of its removal", || {
        let resume = queue(first, &ours)["resume"].clone();
        let fields = with(&with(&ours, "resume", resume), "answer_within", "3s");
        let mut open = first.begin("acquire", &fields);
        let Some(waiter) = waiters(second, "removed").pop() else { return false };
        second.post("break", &json!({"name": "removed", "waiter": waiter["id"]})).ok();
        let answer = open.answer();
        let answer = if answer.status == 202 { second.post("acquire", &ours) } else { answer };
        answer.status != 202 && answer.problem(409, "contended")["removed"] == true
    });
    first.release(&holder).ok();
}

fn a_removal_between_two_requests_is_kept_for_the_next(pair: Pair<'_>) {
    let [first, second] = pair.clients;
    let (holder, ours) = (first.take("unheard"), asking("unheard", "exclusive"));
    // The server remembers the removal only for a moment.
    until("it hears of its removal", || {
        let answer = first.post("acquire", &ours);
        if let Some(waiter) = waiters(second, "unheard").pop() {
            second.post("break", &json!({"name": "unheard", "waiter": waiter["id"]})).ok();
            waiters(second, "unheard");
        }
        answer.status != 202 && answer.problem(409, "contended")["removed"] == true
    });
    first.release(&holder).ok();
}

fn a_cancellation_between_two_requests_ends_the_place(pair: Pair<'_>) {
    let [first, second] = pair.clients;
    let (holder, ours) = (first.take("cancelled"), asking("cancelled", "exclusive"));
    // The server keeps the wait only for a moment.
    until("it is cancelled", || {
        queue(first, &ours);
        let fields = json!({"name": "cancelled", "owner": ours["owner"]});
        first.post("cancel", &fields).ok()["cancelled"] == true
    });
    assert_eq!(waiters(second, "cancelled"), [Value::Null; 0]);

    // A cancelled waiter is not granted its TTL either, if the lock has become free for it.
    let ours = asking("cancelled", "exclusive");
    queue(first, &ours);
    second.release(&holder).ok();
    first.post("cancel", &json!({"name": "cancelled", "owner": ours["owner"]})).ok();
    second.release(&second.post("acquire", &json!({"name": "cancelled"})).ok()).ok();
}

// Proves: bounded-cost
fn retries_that_come_faster_than_the_store_answers_do_not_pile_up() {
    let (_redis, proxy, _server, client) = on_a_proxied_redis();
    proxy.hold(Direction::ToClient).unwrap();
    let mut fields = with(&asking("job", "exclusive"), "answer_within", 0);
    // With another TTL, no request can go on with the wait of the one before.
    let mut open = client.begin("acquire", &fields);
    for seconds in 601..1_600 {
        fields["ttl"] = seconds.into();
        let mut replaced = mem::replace(&mut open, client.begin("acquire", &fields));
        assert_ne!(replaced.answer().status, 200);
    }
    proxy.heal().unwrap();
    until("it is granted", || client.post("acquire", &fields).status == 200);
}

fn a_short_request_stays_open_for_a_call_to_the_store() {
    let (_redis, proxy, _server, client) = on_a_proxied_redis();
    let at_once = || with(&asking("job", "exclusive"), "answer_within", 0);
    // After a stall the longest time has passed.
    until("the first answer is the grant", || {
        let (ours, waiter) = (at_once(), at_once());
        let is_granted = client.post("acquire", &ours).status == 200;
        let is_queued = is_granted && not_yet(&client.post("acquire", &waiter))["queued"] == true;
        [waiter, ours].iter().for_each(|owner| drop(client.release(owner)));
        is_queued
    });
    proxy.hold(Direction::ToClient).unwrap();
    assert_eq!(not_yet(&client.post("acquire", &at_once()))["queued"], false);
}

fn a_request_with_another_deadline_goes_on_with_the_call_to_the_store() {
    let (_redis, proxy, _server, client) = on_a_proxied_redis();
    client.take("job");
    // A waiter needs two calls, which take longer than one request.
    proxy.delay(Direction::ToClient, Duration::from_millis(1_600)).unwrap();
    // After a stall the wait has ended at the server, and a new one begins.
    // A copy has the `wait` of its original, and so a later deadline. The next request has the true one again.
    for waits in [["60s", "60s"], ["60s", "50s"]] {
        until("the same wait goes on", || {
            let ours = asking("job", "exclusive");
            let ask = |wait| not_yet(&client.post("acquire", &with(&ours, "wait", wait)));
            let [first, next] = waits.map(ask);
            first["queued"] == false && first["resume"] == next["resume"]
        });
    }
}

/// The answer to a request that comes while the store's answer to the one before is on its way. They differ in their `wait`.
fn retried(
    (redis, proxy, client): (&RedisServer, &Proxy, &Client),
    fields: &Value,
    [first, next]: [&str; 2],
) -> Answer {
    let fields = with(fields, "answer_within", "3s");
    proxy.hold(Direction::ToClient).unwrap();
    let before = calls_in(redis, "evalsha");
    let mut first = client.begin("acquire", &with(&fields, "wait", first));
    until("it has reached the store", || calls_in(redis, "evalsha") > before);
    let mut retry = client.begin("acquire", &with(&fields, "wait", next));
    first.answer();
    proxy.heal().unwrap();
    retry.answer()
}

fn a_retry_is_not_refused_at_the_deadline_of_the_request_before() {
    let (redis, proxy, _server, client) = on_a_proxied_redis();
    let (holder, ours) = (client.take("job"), asking("job", "exclusive"));
    let answer = retried((&redis, &proxy, &client), &ours, ["1ms", "1m"]);
    assert_ne!(answer.status, 409, "{answer:?}");
    client.release(&holder).ok();
    until("it is granted", || client.post("acquire", &with(&ours, "wait", "1m")).status == 200);
}

fn a_retry_with_a_later_deadline_keeps_the_place() {
    let (redis, proxy, _server, client) = on_a_proxied_redis();
    client.take("job");
    // The first waiter of a server subscribes, and asks again at once.
    client.post("acquire", &json!({"name": "job", "wait": "300ms"}));
    let ours = asking("job", "exclusive");
    // After a stall the first deadline has passed before the store answers.
    until("it is answered in the queue", || {
        not_yet(&retried((&redis, &proxy, &client), &ours, ["2s", "1m"]))["queued"] == true
    });
    let own_id = waiters(&client, "job")[0]["id"].clone();
    let _later = client.begin("acquire", &json!({"name": "job"}));
    until("the first deadline has passed", || {
        queue(&client, &with(&ours, "wait", "1m"));
        let waiters = waiters(&client, "job");
        assert_eq!(waiters[0]["id"], own_id);
        waiters.len() == 2 && waiters[0]["waited_for_ms"].as_u64().unwrap() > 3_000
    });
}

fn a_retry_with_a_later_deadline_hears_that_its_lease_is_broken() {
    let (redis, proxy, _server, client) = on_a_proxied_redis();
    let (_second, elsewhere) = serve_on(&format!("redis://{}", redis.address()));
    let ours = asking("job", "exclusive");
    until("it is granted", || elsewhere.post("acquire", &ours).status == 200);
    client.post("break", &json!({"name": "job"})).ok();
    // After a stall the retry is answered before the store has.
    until("it is refused", || {
        retried((&redis, &proxy, &client), &ours, ["1m", "2m"]).status == 409
    });
}

// Proves: bounded-cost
fn copies_of_a_renewal_reach_a_slow_store_one_at_a_time() {
    const COPIES: u64 = 30;
    let (redis, proxy, _server, client) = on_a_proxied_redis();
    let grant = client.take("job");
    let fields = json!({"name": "job", "owner": grant["owner"], "ttl": "10m"});
    let open = || client.metric("cerrojo_server_open_requests", &[]);
    client.renew(&grant).ok();
    let before = renewals_in(&redis);
    proxy.delay(Direction::ToClient, Duration::from_millis(700)).unwrap();
    let mut first = client.begin("renew", &fields);
    until("it has reached the store", || renewals_in(&redis) > before);
    let copies: Vec<_> = (0..COPIES).map(|_| client.begin("renew", &fields)).collect();
    first.answer();
    drop(copies);
    until("only this request is open", || open() == 1);
    let renewals = renewals_in(&redis) - before;
    assert!(renewals < COPIES / 2, "{renewals}");
}

fn a_renewal_behind_one_that_hangs_is_answered() {
    let (redis, proxy, _server, client) = on_a_proxied_redis();
    let grant = client.take("job");
    let fields = json!({"name": "job", "owner": grant["owner"], "ttl": "10m"});
    client.renew(&grant).ok();
    // After a stall the first has failed, and the second has had its call.
    until("only the first reaches the store", || {
        proxy.hold(Direction::ToClient).unwrap();
        let (before, mut first) = (renewals_in(&redis), client.begin("renew", &fields));
        until("it has reached the store", || renewals_in(&redis) > before);
        let second = client.post("renew", &fields);
        proxy.heal().unwrap();
        (first.answer().status, second.status, renewals_in(&redis)) == (200, 503, before + 1)
    });
}

fn renewals_in(redis: &RedisServer) -> u64 {
    calls_in(redis, "pexpire")
}

fn calls_in(redis: &RedisServer, command: &str) -> u64 {
    let counts = redis.info(&format!("cmdstat_{command}")).unwrap();
    counts.split(['=', ',']).nth(1).unwrap().parse().unwrap()
}

fn on_a_proxied_redis() -> (RedisServer, Proxy, LockServer, Client) {
    let redis = RedisServer::start().unwrap();
    let proxy = Proxy::start(redis.port()).unwrap();
    let (server, client) = serve_on(&format!("redis://{}?call_limit_ms=10000", proxy.address()));
    (redis, proxy, server, client)
}

/// Two UUIDs of version 7 from the same minute have the same first digits.
fn an_owner_with_the_holders_first_digits_waits(pair: Pair<'_>) {
    let [first, second] = pair.clients;
    let holder = first.take("digits");
    for share in ["exclusive", "shared"] {
        let owner = format!("{}{}", &text(&holder["owner"])[..8], &OwnerId::random().to_hex()[8..]);
        let ours = with(&asking("digits", share), "owner", owner);
        queue(second, &ours);
        // The waiter has no lock. The release takes it out of the queue.
        first.release(&ours);
    }
    assert_eq!(second.renew(&holder).ok()["token"], holder["token"]);
    first.release(&holder).ok();
}

fn a_late_release_leaves_a_renewed_lease_alone(pair: Pair<'_>) {
    let [first, second] = pair.clients;
    for (share, client) in [("exclusive", first), ("exclusive", second), ("shared", first)] {
        let grant =
            first.post("acquire", &json!({"name": "late", "ttl": "10m", "share": share})).ok();
        let release = |version: &Value| {
            client.post(
                "release",
                &json!({"name": "late", "owner": grant["owner"], "version": version}),
            )
        };
        // Redlock has no versions.
        if !grant["version"].is_null() {
            second.renew(&grant).ok();
            let stays = release(&grant["version"]).ok();
            assert!(stays["released"] == false && stays["version"] != grant["version"], "{stays}");
            first.attempt("late").problem(409, "contended");
        }
        let mut version = second.renew(&grant).ok()["version"].take();
        // On etcd and ZooKeeper, the first server may move the lease meanwhile.
        until("it is released", || {
            let mut answer = release(&version).ok();
            version = answer["version"].take();
            answer["released"] == true
        });
        release(&grant["version"]).problem(410, "lost");
    }
}

/// Closes the hold, after so many lines. Returns the outcome that its server logs.
fn close_after(pair: Pair<'_>, mut hold: Stream, lines: usize, name: &str) -> Value {
    (0..lines).for_each(|_| drop(hold.expect("held")));
    drop(hold);
    let end = || {
        logged_in(pair.log).into_iter().find(|it| it["request"] == "hold_end" && it["lock"] == name)
    };
    until("the hold has ended", || end().is_some());
    end().unwrap()["outcome"].take()
}

/// With two lines between the client's renewal and the close, the server has renewed the lease itself since.
fn a_hold_that_has_gone_on_elsewhere_releases_nothing(pair: Pair<'_>) {
    let go_on_at = |client: &Client, lines| {
        let name = format!("elsewhere-{}", OwnerId::random().short());
        let (hold, grant) = pair.clients[0].hold(&json!({"name": name, "ttl": "12s"}));
        client.renew(&grant).ok();
        close_after(pair, hold, lines, &name);
        client.attempt(&name).problem(409, "contended");
        assert_eq!(client.renew(&grant).ok()["token"], grant["token"]);
        client.release(&grant).ok();
    };
    thread::scope(|scope| {
        for (client, lines) in [(pair.clients[1], 0), (pair.clients[1], 2), (pair.clients[0], 2)] {
            scope.spawn(move || go_on_at(client, lines));
        }
    });
}

fn a_hold_that_only_its_server_has_renewed_is_released(pair: Pair<'_>, share: &str) {
    let name = format!("alone-{share}");
    let (hold, _) = pair.clients[0].hold(&json!({"name": name, "ttl": "12s", "share": share}));
    assert_eq!(close_after(pair, hold, 2, &name), "ok");
    assert_eq!(pair.clients[1].look(&name)["held"], false);
}

// Proves: dead-waiters, owner-only, unknown-outcome
fn two_servers_on_the_embedded_store_serve_one_owner() {
    let (server, first) = serve(&[]);
    let (_other, second) = beside(&server);
    serve_one_owner(&server, [&first, &second]);
}

fn two_servers_on_a_bucket_serve_one_owner() {
    let folder = tempfile::tempdir().unwrap();
    let store = format!("file://{}", folder.path().display());
    assert!(cerrojo(&store, &["store", "init"]).output().unwrap().status.success());
    let ((server, first), (_other, second)) = (serve_on(&store), serve_on(&store));
    serve_one_owner(&server, [&first, &second]);
}

fn a_place_in_memory_outlasts_its_requests() {
    let (server, client) = serve_on("memory:");
    serve_one_owner(&server, [&client, &client]);
}

fn a_wait_ends_with_a_grant_or_at_its_deadline() {
    let (server, client) = serve(&[]);
    let (pair, ours) = (
        Pair { log: &server.log_file(), clients: [&client, &client], keeps_order: true },
        asking("x", "exclusive"),
    );
    assert_eq!(client.get("/v1/info").ok()["answer_within_ms_max"], 3_000);
    let holder = client.take("x");
    // An `answer_within` above the server's limit counts as that limit.
    assert_fields(
        &not_yet(&client.post("acquire", &with(&ours, "answer_within", "1h"))),
        "name queued resume",
    );
    let last = with(&with(&ours, "wait", "200ms"), "answer_within", "3s");
    assert_eq!(outcome(pair, &last).problem(409, "contended")["holder"]["token"], holder["token"]);
    client.await_places("x", 0);

    let ours = asking("x", "exclusive");
    queue(&client, &ours);
    client.release(&holder).ok();
    let grant = outcome(pair, &ours).ok();
    assert!(grant["owner"] == ours["owner"] && grant["ttl_ms"] == 600_000, "{grant}");
    let outcomes: Vec<_> = logged(&server).iter().map(|line| line["outcome"].clone()).collect();
    assert!(!outcomes.contains(&json!("waiting")), "{outcomes:?}");
    assert!(client.metric("cerrojo_server_requests_total", &[("outcome", "waiting")]) > 0);
}

fn a_request_that_resumes_does_not_ask_the_store_anew() {
    let (_server, client) = serve(&[]);
    let (_holder, ours) = (client.take("x"), asking("x", "exclusive"));
    let next =
        |resume: &Value| not_yet(&client.post("acquire", &with(&ours, "resume", resume.clone())));
    // After a stall the wait has ended at the server, and a new one begins.
    until("the same wait goes on", || {
        let resume = &queue(&client, &ours)["resume"];
        next(resume)["resume"] == *resume
    });
    let resume = &queue(&client, &ours)["resume"];
    assert_ne!(next(&json!("of another server"))["resume"], *resume);
}

fn a_hold_waits_by_short_requests() {
    let (_server, client) = serve(&[]);
    let (holder, ours) = (client.take("x"), asking("x", "exclusive"));
    not_yet(&client.post("hold", &ours));
    client.release(&holder).ok();
    let (mut hold, _) = client.hold(&with(&ours, "answer_within", "3s"));
    hold.expect("held");
}

fn a_short_request_needs_an_owner() {
    let (_server, client) = serve(&[]);
    client.post("acquire", &json!({"name": "x", "answer_within": "1s"})).invalid(422, "`owner`");
    let ours = json!({"name": "x", "owner": OWNER});
    client.post("acquire", &with(&ours, "resume", "r")).invalid(422, "`answer_within`");
    client.post("acquire", &with(&ours, "answer_within", "soon")).invalid(422, "`answer_within`");
}
