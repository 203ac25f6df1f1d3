//! deploy/prometheus and deploy/grafana.

use std::{fs, process::Command};

use cerrojo_testbed::{Process, temporary_folder};
use cerrojo_tests::{LONG, block_until};
use libtest_mimic::Trial;
use serde_json::{Value, json};

use crate::support::{FIRST, Needed::File, Secrets, read, repository, run, serve, test};

const PROMTOOL: &str = "target/programs/promtool";
const ALERTS: &str = "deploy/prometheus/alerts.yml";

pub(crate) fn tests() -> Vec<Trial> {
    vec![
        test(&[], the_server_exports_each_metric_and_label_that_a_query_uses),
        test(&[File(PROMTOOL)], promtool_accepts_the_metrics_of_the_server),
        test(&[File(PROMTOOL)], the_alerts_pass_their_tests),
        test(&[File(PROMTOOL)], the_queries_of_the_dashboard_parse),
        test(&[], each_alert_has_a_test_and_a_line_in_the_manual),
    ]
}

fn promtool(words: &str) -> Command {
    let mut command = Command::new(repository(PROMTOOL));
    command.args(words.split(' ')).current_dir(repository("deploy/prometheus"));
    command
}

fn the_alerts_pass_their_tests() {
    run(&mut promtool("check config --syntax-only prometheus.yml"));
    run(&mut promtool("check rules --lint-fatal alerts.yml"));
    run(&mut promtool("test rules alerts.test.yml"));
}

fn each_alert_has_a_test_and_a_line_in_the_manual() {
    let tests = read("deploy/prometheus/alerts.test.yml");
    let (alerts, page) = (read(ALERTS), read("docs/server/operations.md"));
    let names = Vec::from_iter(alerts.lines().filter_map(|line| line.split("- alert: ").nth(1)));
    assert_eq!(names.len(), page.matches("\n| `Cerrojo").count());
    for name in names {
        assert!(tests.contains(&format!("alertname: {name}")), "{name}");
        assert!(page.contains(&format!("\n| `{name}` |")), "{name}");
    }
}

/// The dashboard's queries, with values for Grafana's variables.
fn dashboard_queries() -> Vec<String> {
    let dashboard: Value = serde_json::from_str(&read("deploy/grafana/cerrojo.json")).unwrap();
    let panels = dashboard["panels"].as_array().unwrap();
    let targets = panels.iter().flat_map(|panel| panel["targets"].as_array().unwrap());
    let panels = targets.map(|target| target["expr"].as_str().unwrap());
    let variables = dashboard["templating"]["list"].as_array().unwrap().iter().filter_map(|it| {
        Some(it["query"].as_str()?.strip_prefix("label_values(")?.rsplit_once(',')?.0)
    });
    let filled = |query: &str| {
        query
            .replace("$__rate_interval", "1m")
            .replace("$job", "cerrojo")
            .replace("$instance", ".+")
    };
    panels.chain(variables).map(filled).collect()
}

fn the_queries_of_the_dashboard_parse() {
    let queries = dashboard_queries();
    assert!(!queries.concat().contains('$'), "{queries:#?}");
    let rule = |(index, query)| json!({"record": format!("query_{index}"), "expr": query});
    let rules = Vec::from_iter(queries.iter().enumerate().map(rule));
    let folder = temporary_folder("dashboard-").unwrap();
    let file = folder.path().join("rules.yml");
    fs::write(&file, json!({"groups": [{"name": "dashboard", "rules": rules}]}).to_string())
        .unwrap();
    run(promtool("check rules").arg(file));
}

/// `/metrics` after a job, a release, a refusal, a failed reload and both kinds of loss.
fn eventful_metrics() -> String {
    let secrets = Secrets::new();
    let clients = secrets.path("clients.toml");
    let (_server, api) = serve(&["--tokens", &clients, "--client-locks-max", "1"]);
    let api = api.bearer(FIRST[0]);
    let (name, owner) = (r#"a "job" \n"#, "2".repeat(32));
    api.post("/v1/once", &json!({"name": name, "owner": owner, "per": "1h"}));
    assert_eq!(
        api.post("/v1/finish", &json!({"name": name, "owner": owner, "exit_code": 0}))["count"],
        1
    );
    let lease = json!({"name": "one", "owner": "1".repeat(32), "ttl": "10m"});
    assert!(api.post("/v1/acquire", &lease)["token"].is_string());
    assert_eq!(api.post("/v1/acquire", &json!({"name": "two"}))["kind"], "limit");
    let release = json!({"name": "one", "owner": lease["owner"]});
    assert_eq!(api.post("/v1/release", &release)["released"], true);
    assert_eq!(api.post("/v1/renew", &lease)["kind"], "lost");
    let hold = Process::spawn(api.curl("/v1/hold").args(["-d", r#"{"name": "three", "ttl": 6}"#]));
    let hold = hold.unwrap();
    assert!(hold.line(LONG).unwrap().contains("granted"));
    api.post("/v1/break", &json!({"name": "three", "now": true}));
    secrets.write("clients.toml", "not TOML");
    let metrics = || run(&mut api.curl("/metrics"));
    let has = |name, label| samples(&metrics(), name).any(|sample| sample.contains(label));
    block_until("the loss", || has("cerrojo_lost_total", "reason="));
    block_until("the reload", || has("cerrojo_server_reloads_total", r#"outcome="failed""#));
    metrics()
}

fn samples<'a>(metrics: &'a str, name: &'a str) -> impl Iterator<Item = &'a str> {
    metrics.lines().filter(move |line| line.split(['{', ' ']).next() == Some(name))
}

fn promtool_accepts_the_metrics_of_the_server() {
    let folder = temporary_folder("metrics-").unwrap();
    let file = folder.path().join("metrics");
    fs::write(&file, eventful_metrics()).unwrap();
    run(promtool("check metrics").stdin(fs::File::open(file).unwrap()));
}

fn the_server_exports_each_metric_and_label_that_a_query_uses() {
    let metrics = eventful_metrics();
    let alerts = read(ALERTS);
    let rules = alerts.split("expr:").skip(1).map(|rule| rule.split("labels:").next().unwrap());
    for query in rules.map(String::from).chain(dashboard_queries()) {
        for (start, _) in query.match_indices("cerrojo_") {
            assert_exported(&metrics, &query[start..], &groups(&query));
        }
    }
}

/// The labels in `by (...)`.
fn groups(query: &str) -> Vec<&str> {
    let lists = query.split(" by (").skip(1).map(|rest| rest.split_once(')').unwrap().0);
    lists.flat_map(|list| list.split(", ")).collect()
}

/// `text` starts with a metric's name, which may have matchers.
fn assert_exported(metrics: &str, text: &str, groups: &[&str]) {
    let end = text.find(|c: char| !c.is_ascii_lowercase() && c != '_').unwrap_or(text.len());
    let (name, rest) = text.split_at(end);
    let found = Vec::from_iter(samples(metrics, name)).join("\n");
    assert!(!found.is_empty(), "no {name} in\n{metrics}");
    let matchers = rest.strip_prefix('{').map(|rest| rest.split_once('}').unwrap().0);
    let matchers = matchers.into_iter().flat_map(|list| list.split(", "));
    for matcher in matchers.chain(groups.iter().copied()) {
        let mut words = matcher.split(['=', '!', '~', '"', '|']).filter(|word| !word.is_empty());
        let label = words.next().unwrap();
        // Prometheus adds these.
        if label == "job" || label == "instance" {
            continue;
        }
        assert!(found.contains(&format!("{label}=\"")), "no {label} in\n{found}");
        for value in words {
            let is_seen = found.contains(&format!("{label}=\"{value}\""));
            assert!(
                is_seen || (label == "outcome" && is_a_failure_of_the_store(value)),
                "{matcher}"
            );
        }
    }
}

/// These outcomes occur only with a faulty store, so they are looked up in the protocol's page.
fn is_a_failure_of_the_store(kind: &str) -> bool {
    read("docs/server/protocol.md").contains(&format!("\n| `{kind}` | 50"))
}
