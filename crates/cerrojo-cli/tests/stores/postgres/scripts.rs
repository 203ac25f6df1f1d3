//! Script tests that are specific to PostgreSQL.

use super::Servers;
use crate::{
    common::Tests,
    world::{World, answer},
};

pub(crate) const TESTS: Tests<Servers> = &[
    ("keywords_and_values_name_the_same_store", keywords_and_values_name_the_same_store),
    ("prune_removes_free_rows_and_no_held_ones", prune_removes_free_rows_and_no_held_ones),
];

fn keywords_and_values_name_the_same_store(servers: &Servers) {
    let site = servers.store();
    let (port, password) = (site.server.port(), site.server.password());
    let words = format!(
        "postgres:host=127.0.0.1 port={port} user=client password={password} dbname=app schema={}",
        site.schema
    );
    let by_words = World::on(words);
    answer(&by_words.run(&["acquire", "x"]));
    site.world.run(&["acquire", "x", "-n"]).assert_code(75);
    let same = format!("postgresql{}", site.world.store().strip_prefix("postgres").unwrap());
    World::on(same).run(&["show", "x"]).assert_code(0);
}

fn prune_removes_free_rows_and_no_held_ones(servers: &Servers) {
    let site = servers.store();
    for name in ["a", "b", "c"] {
        site.world.run_script(&[name], "true").assert_code(0);
    }
    answer(&site.world.run(&["acquire", "held"]));
    assert_eq!(answer(&site.world.run(&["prune", "--json"]))["pruned"], 3);
    assert_eq!(answer(&site.world.run(&["prune", "--json"]))["pruned"], 0);
    assert_eq!(site.sql("SELECT name FROM SCHEMA.lock"), "held");
}
