//! The real `etcdctl lock` beside Cerrojo.

use cerrojo_testbed::EtcdServer;

use crate::{
    page::{self, Page},
    site::{RUN, Site, comes_true, finish},
};

const PAGE: &str = "docs/guides/from-etcdctl.md";

pub(crate) fn page() -> Page {
    let marks = ["etcdctl", "cerrojo run"];
    Page::new(PAGE, &["etcd", "etcdctl"])
        .test(marks, both_take_turns_with_each_name_of_the_table)
        .test(marks, only_cerrojo_stops_the_job_after_a_loss)
}

fn both_take_turns_with_each_name_of_the_table([old, new]: [&str; 2]) {
    let (site, server) = start();
    for [theirs, prefix, ours] in page::table(PAGE, "Name in `etcdctl lock`") {
        let old = old.replace("lock report", &format!("lock {theirs}"));
        let new = new.replace("?prefix=", &prefix).replace("run report", &format!("run {ours}"));
        for (first, second) in [(&old, &new), (&new, &old)] {
            let (holder, waiter) = (site.hold(first), site.start(second));
            assert!(comes_true(|| leases(&server, &theirs).len() == 2));
            site.end_jobs();
            finish(holder, 0);
            finish(waiter, 0);
            assert_eq!(site.read("log"), RUN.repeat(2));
        }
    }
}

fn only_cerrojo_stops_the_job_after_a_loss([old, new]: [&str; 2]) {
    let (site, server) = start();
    let revoke = || server.etcdctl(&["lease", "revoke", &leases(&server, "report")[0]]).unwrap();
    let theirs = site.hold(old);
    revoke();
    let ours = site.hold(new);
    revoke();
    finish(ours, 79);
    site.end_jobs();
    finish(theirs, 0);
    assert_eq!(site.read("log").matches("end").count(), 1);
}

fn start() -> (Site, EtcdServer) {
    let (mut site, server) = (Site::new(), EtcdServer::start().unwrap());
    site.replace("etcd.example:2379", &server.address());
    (site, server)
}

/// The lease of each entry in a lock's queue.
fn leases(server: &EtcdServer, name: &str) -> Vec<String> {
    let reply = server.etcdctl(&["get", "--prefix", &format!("{name}/"), "-w", "json"]).unwrap();
    let reply: serde_json::Value = serde_json::from_str(&reply).unwrap();
    let entries = reply["kvs"].as_array().into_iter().flatten();
    entries.map(|entry| format!("{:x}", entry["lease"].as_i64().unwrap())).collect()
}
