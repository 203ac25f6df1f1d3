//! A worker is told of its loss, and another one takes over.

use cerrojo_testbed::{PostgresServer, Process};
use cerrojo_tests::LONG;

use crate::{
    launch,
    page::Page,
    program,
    site::{DATABASE, Site, comes_true, finish},
};

pub(crate) fn page() -> Page {
    let marks = ["[dependencies]", "fn main", "store init", "cargo run", "cerrojo break"];
    Page::new("docs/guides/worker.md", &["curl", "postgres", "psql", "systemd-analyze"])
        .test(marks, a_worker_is_told_of_its_loss_and_the_next_continues)
        .test(marks, an_overtaken_worker_commits_no_more_batches)
        .test(["store init", "[Service]", "cerrojo break"], a_standby_unit_takes_over)
        .test(["store init", "kind: Deployment"], the_leader_and_the_standby_pass_their_probes)
}

fn a_worker_is_told_of_its_loss_and_the_next_continues([blocks @ .., take_away]: [&str; 5]) {
    let (site, _server, [active, standby]) = start(blocks);
    site.run(&on_store(take_away), 0);
    let output = finish(active, 1);
    let reason = output.lines().last().unwrap();
    assert!(reason.starts_with("stopped: ") && reason.contains("lost"), "{output}");
    assert_continues(&output, &standby.line(LONG).unwrap());
    standby.terminate().unwrap();
    finish(standby, 0);
    site.run(&on_store("cerrojo show indexer"), 1);
}

/// With `--now`, the next worker starts before the first one is told.
fn an_overtaken_worker_commits_no_more_batches([blocks @ .., take_away]: [&str; 5]) {
    let (site, _server, [active, standby]) = start(blocks);
    site.run(&on_store(&format!("{} --now", take_away.trim())), 0);
    assert_continues(&finish(active, 1), &standby.line(LONG).unwrap());
}

fn a_standby_unit_takes_over([init, unit, take_away]: [&str; 3]) {
    let (site, _server) = Site::with_postgres();
    site.run(init, 0);
    site.write("indexer.env", &format!("CERROJO_STORE={DATABASE}"));
    let script = launch::service(&site, unit);
    let token = || launch::values(&site.read("job.env"), "CERROJO_TOKEN=")[0].parse::<u64>();
    let (active, standby) = (site.hold(&script), site.start(&script));
    site.await_waiters(DATABASE, "indexer", 1);
    let first = token().unwrap();
    site.run(&on_store(take_away), 0);
    finish(active, 79);
    site.end_jobs();
    finish(standby, 0);
    assert_eq!(site.read("log"), "begin\nbegin\nend\n");
    assert!(token().unwrap() > first);
}

fn the_leader_and_the_standby_pass_their_probes([init, manifest]: [&str; 2]) {
    let (mut site, _server) = Site::with_postgres();
    site.run(init, 0);
    let (secret, deployment) = manifest.split_once("---\n").unwrap();
    for port in launch::values(deployment, "port: ") {
        assert!(deployment.contains(&format!("0.0.0.0:{port}")), "nobody listens on {port}");
    }
    site.replace("0.0.0.0:7422", "127.0.0.1:0");
    let script = format!("exec {}", launch::pod(deployment, secret));
    let pods = [site.hold(&script), site.start(&script)];
    site.await_waiters(DATABASE, "indexer", 1);
    for (pod, role) in pods.iter().zip(["leads", "stands by"]) {
        let line = pod.line(LONG).unwrap();
        let (_, url) = line.split_once("the probes listen on ").unwrap();
        let answer = |path| site.run(&format!("curl -fsS --noproxy '*' {url}{path}"), 0);
        let answers: Vec<_> =
            launch::values(deployment, "path: ").into_iter().map(answer).collect();
        assert_eq!(answers.iter().map(|text| text.trim()).collect::<Vec<_>>(), ["ok", role]);
    }
    site.end_jobs();
    pods.into_iter().for_each(|pod| drop(finish(pod, 0)));
}

/// One worker that has finished a batch, and one that stands by.
fn start([manifest, source, init, run]: [&str; 4]) -> (Site, PostgresServer, [Process; 2]) {
    let (mut site, server) = Site::with_postgres();
    site.replace("cargo run", &program::command(manifest, source));
    site.run(init, 0);
    let active = site.start(run);
    assert!(comes_true(|| server.superuser_sql("TABLE progress").unwrap().trim() != "0"));
    let standby = site.start(run);
    assert_eq!(standby.line(LONG).unwrap(), "standing by");
    site.await_waiters(DATABASE, "indexer", 1);
    (site, server, [active, standby])
}

fn on_store(command: &str) -> String {
    format!("CERROJO_STORE={DATABASE} {command}")
}

/// The first batch of the new worker comes after all batches of the old one, and has a greater token.
fn assert_continues(old: &str, new: &str) {
    let batch = |line: &str| -> Option<(u64, u64)> {
        let (number, token) = line.strip_prefix("batch ")?.split_once(" under token ")?;
        Some((number.parse().ok()?, token.parse().ok()?))
    };
    let pair = old.lines().rev().find_map(batch).zip(batch(new));
    assert!(pair.is_some_and(|(last, next)| last.0 < next.0 && last.1 < next.1), "{old}\n{new}");
}
