//! Jobs that run once, for clients in any language.

use cerrojo::OwnerId;
use cerrojo_testbed::ClockSkew;
use libtest_mimic::Trial;
use serde_json::{Value, json};

use crate::support::{Answer, Client, Files, beside, cerrojo, serve, serve_on, test, until};

pub(crate) fn tests() -> Vec<Trial> {
    vec![
        test(a_repeated_request_finds_its_run_at_another_server),
        test(a_wait_of_short_requests_repeats_a_key_that_failed),
        test(a_holder_without_a_run_is_contended_until_it_records_one),
        test(the_command_and_the_server_report_a_job_alike),
        test(the_right_period_is_not_missed_because_its_clock_was_ahead),
        test(wrong_fields_are_named),
    ]
}

/// The fields of a request for the job `x`, with a new owner id. Its period has long been over, so no test sees it end.
fn hourly(more: &Value) -> Value {
    let owner = OwnerId::random().to_hex();
    let mut fields =
        json!({"name": "x", "per": "1h", "since": "2020-01-01T02:59:59Z", "owner": owner});
    fields.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    fields
}

fn finish(client: &Client, grant: &Value, exit_code: i32) -> Answer {
    client.post(
        "finish",
        &json!({"name": grant["name"], "owner": grant["owner"], "exit_code": exit_code}),
    )
}

// Proves: once-per-period
fn a_repeated_request_finds_its_run_at_another_server() {
    let (server, first) = serve(&[]);
    let (_other, second) = beside(&server);
    run_once(&first, &second);
}

pub(crate) fn run_once(first: &Client, second: &Client) {
    let request = hourly(&json!({"name": "job"}));
    let [ours, again] = [first, second].map(|client| client.post("once", &request).ok());
    assert_eq!(
        json!([ours["yours"], again["yours"], ours["run"]["period"]]),
        json!([true, true, "2020-01-01T03:00:00Z"])
    );
    assert_eq!(ours["run"], again["run"]);
    let late =
        hourly(&json!({"name": "job", "owner": request["owner"], "since": "2020-01-01T04:00:00Z"}));
    assert_eq!(second.post("once", &late).ok()["run"], ours["run"]);
    let skipped = second.post("once", &hourly(&json!({"name": "job"}))).ok();
    assert_eq!(skipped, json!({"name": "job", "yours": false, "run": ours["run"], "grant": null}));
    first.renew(&ours["grant"]).ok();
    for client in [second, first] {
        assert_eq!(finish(client, &ours["grant"], -9).ok()["job"]["last_run"]["exit_code"], -9);
    }
    finish(first, &ours["grant"], 0).problem(410, "lost");
    first.await_free("job");
    // A copy that was delayed starts nothing, and leaves no lock.
    first.post("once", &request).problem(410, "lost");
    assert_eq!(second.look("job")["held"], false);
    let waited = second.post("once", &hourly(&json!({"name": "job", "wait": "1m"}))).ok();
    assert_eq!(waited["run"]["state"], "failed");

    // An owner has one run: for no other key, and under no other lease.
    let owner = OwnerId::random().to_hex();
    let ask = |key| first.post("once", &json!({"name": "keys", "key": key, "owner": owner}));
    let ours = ask("v1").ok();
    ask("v2").invalid(422, "already runs for v1");
    first.release(&ours["grant"]).ok();
    ask("v1").problem(410, "lost");
}

// Proves: once-per-key
fn a_wait_of_short_requests_repeats_a_key_that_failed() {
    let ((_server, client), key) = (serve(&[]), json!({"name": "x", "key": "v7"}));
    let first = client.post("once", &key).ok();
    let not_yet = client.post("once", &json!({"name": "x", "key": "v7", "answer_within": "50ms"}));
    assert_eq!(not_yet.status, 202);
    let since = &serde_json::from_str::<Value>(&not_yet.body).unwrap()["since"];
    let resumed = |wait| {
        client.post(
            "once",
            &json!({"name": "x", "key": "v7", "since": since, "wait": wait, "answer_within": 0}),
        )
    };
    assert_eq!([resumed("1h").status, resumed("10ms").status], [202, 409]);
    finish(&client, &first["grant"], 1).ok();
    let second = resumed("1h").ok();
    assert_eq!(json!([second["yours"], second["run"]["attempt"]]), json!([true, 2]));
    let mut open = client.begin("once", &key);
    client.await_places("x", 1);
    finish(&client, &second["grant"], 0).ok();
    let last = open.answer().ok();
    assert_eq!(json!([last["yours"], last["run"]["state"]]), json!([false, "succeeded"]));
    client.await_free("x");
}

// Proves: recorded-skip
fn a_holder_without_a_run_is_contended_until_it_records_one() {
    let (_server, client) = serve(&[]);
    let grant = client.take("x");
    let refused = client.post("once", &hourly(&json!({}))).problem(409, "contended");
    assert!(refused.to_string().contains("has recorded no run"), "{refused}");
    let start = json!({"name": "x", "owner": grant["owner"], "store_id": grant["store_id"], "period": "2020-01-01T03:00:00Z"});
    assert_eq!(client.post("start", &start).ok()["count"], 1);
    assert_eq!(client.post("once", &hourly(&json!({}))).ok()["run"]["token"], grant["token"]);
    client.release(&grant).ok();
    client.post("start", &start).problem(410, "lost");
    assert_eq!(client.get("/v1/job?name=x").ok()["last_run"]["state"], "died");
}

fn the_command_and_the_server_report_a_job_alike() {
    let files = Files::new();
    let store = format!("local:{}", files.path("store"));
    let run = |words: &[&str]| cerrojo(&store, words).output().unwrap().stdout;
    run(&["run", "x", "--once-per=1h", "--", "true"]);
    let listed: Value = serde_json::from_slice(&run(&["jobs", "--json"])).unwrap();
    let (clock, mut ahead) =
        (ClockSkew::new().unwrap(), cerrojo(&store, &["run", "x", "--once-per=1h", "--", "true"]));
    clock.set_nanos(86_400 * 1_000_000_000).unwrap();
    let (_server, client) = serve_on(&store);
    let served = &client.get("/v1/jobs").ok()["jobs"][0];
    assert!(
        listed.as_object().unwrap().iter().all(|(field, value)| served[field] == *value),
        "{served} {listed}"
    );
    // The run of a wrong clock moves neither gauge.
    assert_eq!(clock.apply(&mut ahead).status().unwrap().code(), Some(0));
    for (gauge, field) in [("last_success", "ended_at"), ("next_period", "next_period")] {
        let time: cerrojo::UtcTime = listed["last_run"][field].as_str().unwrap().parse().unwrap();
        client.await_metric(
            &format!("cerrojo_job_{gauge}_timestamp_seconds"),
            &[("lock", "x")],
            time.as_millis() / 1_000,
        );
    }
    assert_eq!(client.post("forget", &json!({"name": "x", "all": true})).ok()["count"], 2);
    until("the series are gone", || !client.get("/metrics").body.contains("lock=\"x\""));
}

fn the_right_period_is_not_missed_because_its_clock_was_ahead() {
    let (files, clock) = (Files::new(), ClockSkew::new().unwrap());
    let store = format!("local:{}", files.path("store"));
    let mut ahead = cerrojo(&store, &["run", "x", "--once-per=3650d", "--", "true"]);
    clock.set_nanos(1_800 * 1_000_000_000).unwrap();
    assert_eq!(clock.apply(&mut ahead).status().unwrap().code(), Some(0));
    let (_server, client) = serve_on(&store);
    let next = &client.get("/v1/job?name=x").ok()["last_run"]["next_period"];
    let next: cerrojo::UtcTime = next.as_str().unwrap().parse().unwrap();
    let gauge = "cerrojo_job_next_period_timestamp_seconds";
    client.await_metric(gauge, &[("lock", "x")], next.as_millis() / 1_000);
}

fn wrong_fields_are_named() {
    let (_server, client) = serve(&[]);
    for (fields, said) in [
        (json!({"per": null}), "exactly one of"),
        (json!({"key": "k"}), "exactly one of"),
        (json!({"per": null, "at": "61 * * * *"}), "`at`: field 1 of 5"),
        (json!({"zone": "UTC"}), "`zone`"),
        (json!({"per": 0}), "`per`"),
        (json!({"retries": -1}), "`retries`"),
        (json!({"per": null, "key": "k", "retries": 1}), "`retries`"),
        (json!({"since": "today"}), "`since`"),
        (json!({"since": "2999-01-01T00:00:00Z"}), "clock shows only"),
        (json!({"per": null, "at": "@daily", "zone": "Mars"}), "`zone`"),
    ] {
        client.post("once", &hourly(&fields)).invalid(422, said);
    }
    for fields in [json!({"name": "x"}), json!({"name": "x", "all": false})] {
        client.post("forget", &fields).invalid(422, "exactly one of");
    }
    assert_eq!(client.get("/v1/jobs").ok(), json!({"jobs": [], "next": null}));
}
