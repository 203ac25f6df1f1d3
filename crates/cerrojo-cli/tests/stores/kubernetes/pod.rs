//! `kubernetes://` without any setting: in a pod, and on a machine that has no cluster.

use std::{process::Command, time::Duration};

use cerrojo_testbed::KubePod;
use serde_json::Value;

use super::{Servers, Site};
use crate::{
    suite::Tests,
    world::{Running, World, eventually, stay},
};

pub(super) const TESTS: Tests<Servers> = &[
    ("a_pods_holder_and_waiter_follow_the_rotating_token", the_token_rotates),
    ("without_a_cluster_the_command_fails_at_once_and_says_where_it_has_looked", no_cluster),
];

fn start(site: &Site, pod: &KubePod, arguments: &[&str]) -> Running {
    let mut command = site.world.prepare(pod.command(env!("CARGO_BIN_EXE_cerrojo")));
    command.env("CERROJO_STORE", "kubernetes://").env_remove("POD_NAMESPACE").args(arguments);
    Running::start(command)
}

/// The old token is refused before the minute ends after which the file is read anyway.
fn the_token_rotates(servers: &Servers) {
    let site = servers.namespace();
    let (Site { cluster, world, .. }, namespace) = (&site, &site.store.namespace);
    let old = cluster.bound_token(namespace, "cerrojo", Duration::from_secs(600), "old").unwrap();
    let pod = cluster.in_pod(namespace, &old).unwrap();
    let holder = start(&site, &pod, &["run", "x", "--ttl", "12s", "-c", &stay("holder")]);
    world.await_file("holder");
    let waiter = start(&site, &pod, &["run", "x", "-c", "test ! -e holder"]).waiting();
    pod.rotate(&site.store.token).unwrap();
    let secret = format!("/api/v1/namespaces/{namespace}/secrets/old");
    cluster.request("DELETE", &secret, &Value::Null).unwrap();
    cluster.await_status(&old, &site.leases_path(), 401).unwrap();
    for _ in 0..2 {
        let before = site.lease()["spec"]["renewTime"].clone();
        eventually("a renewal", || site.lease()["spec"]["renewTime"] != before);
    }
    std::fs::remove_file(world.path("holder")).unwrap();
    let held = holder.finish();
    assert!(held.code() == 0 && held.stderr.is_empty(), "{held:?}");
    waiter.finish().assert_code(0);
}

/// A candidate outlasts each outage, but this is none.
fn no_cluster(_: &Servers) {
    let world = World::on("kubernetes://".to_owned());
    let mut command = Command::new(env!("CARGO_BIN_EXE_cerrojo"));
    command.env_clear().env("HOME", world.path("home")).args(["lead", "x", "--", "true"]);
    let run = Running::start(world.prepare(command)).finish();
    run.assert_code(69);
    for word in ["no Kubernetes cluster", "KUBECONFIG", "home/.kube/config", "this is no pod"] {
        assert!(run.stderr.contains(word), "{run:?}");
    }
}
