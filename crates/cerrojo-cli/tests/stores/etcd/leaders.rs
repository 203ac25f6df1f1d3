//! `cerrojo lead` on a cluster of three, whose own leader is killed.

use std::collections::BTreeSet;

use cerrojo_testbed::{EtcdCluster, EtcdServer};

use super::Servers;
use crate::{
    common::Tests,
    world::{World, eventually},
};

pub(crate) const TESTS: Tests<Servers> =
    &[("candidates_lead_in_turn_through_the_kill_of_the_servers_leader", lead_in_turn)];

/// A term lasts until it takes the file `pass`. `sentinel` is locked until all its processes are gone.
const TERM: &str = "exec 9> sentinel; flock -n 9 || touch overlap; echo $0 $CERROJO_TOKEN >> terms; \
                    until rm pass 2> /dev/null || [ ! -e terms ]; do sleep 0.02; done";

fn lead_in_turn(_: &Servers) {
    let cluster = EtcdCluster::of(&EtcdServer::builder().fast()).unwrap();
    let world = World::on(format!("etcd://{}", cluster.endpoints().join(",")));
    let lead = ["lead", "x", "--ttl", "4s", "--again-after", "100ms", "--", "sh", "-c", TERM];
    let candidates = ["a", "b", "c"].map(|name| world.start(&[&lead[..], &[name]].concat()));
    each_leads(&world);
    cluster.nodes()[cluster.leader().unwrap()].kill().unwrap();
    each_leads(&world);
    drop(candidates);
    assert!(!world.path("overlap").exists(), "{}", world.read("terms"));
    let tokens: Vec<u64> = terms(&world).into_iter().map(|(_, token)| token).collect();
    assert!(tokens.is_sorted_by(|one, next| one < next), "{tokens:?}");
}

/// Ends one term after the other, until each candidate has begun a new one. The last term goes on.
fn each_leads(world: &World) {
    let before = terms(world).len();
    loop {
        let seen = terms(world);
        if seen[before..].iter().map(|(name, _)| name).collect::<BTreeSet<_>>().len() == 3 {
            return;
        }
        assert!(seen.len() < before + 100, "a candidate never leads: {seen:?}");
        if !seen.is_empty() {
            world.touch("pass");
        }
        eventually("the next term", || terms(world).len() > seen.len());
    }
}

/// The candidate and the token of each term.
fn terms(world: &World) -> Vec<(String, u64)> {
    let log = world.read("terms");
    let lines =
        log.split_inclusive('\n').filter_map(|line| line.strip_suffix('\n')?.split_once(' '));
    lines.map(|(name, token)| (name.to_owned(), token.parse().unwrap())).collect()
}
