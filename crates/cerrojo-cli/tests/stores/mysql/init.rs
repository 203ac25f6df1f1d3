//! `cerrojo store init`: its rights, repeated runs, and the error for a missing table.

use cerrojo_testbed::Port;

use super::{CLIENT, OWNER, PASSWORD, STRANGER, Servers, url};
use crate::{
    suite::Tests,
    world::{Running, World, answer},
};

pub(super) const TESTS: Tests<Servers> = &[
    ("a_missing_table_is_told_and_made_by_init", a_missing_table_is_told_and_made_by_init),
    ("init_again_changes_nothing_and_stops_nobody", init_again_changes_nothing_and_stops_nobody),
    ("inits_that_start_at_once_all_succeed", inits_that_start_at_once_all_succeed),
    ("an_account_without_a_grant_is_told_how_it_gets_one", an_account_without_a_grant),
    ("a_grant_makes_no_account", a_grant_makes_no_account),
    ("printed_sql_is_all_that_an_administrator_needs", printed_sql),
];

fn a_missing_table_is_told_and_made_by_init(servers: &Servers) {
    let site = servers.bare();
    let owner = site.world_of(OWNER);
    for arguments in [&["ls"][..], &["run", "x", "-n", "--", "true"], &["acquire", "x"]] {
        let run = owner.run(arguments);
        run.assert_code(69);
        assert!(run.stderr.contains("`cerrojo store init`"), "{run:?}");
        assert_eq!(run.stderr.lines().count(), 1, "{run:?}");
    }
    assert_eq!(answer(&owner.run(&["store", "init", "--json"]))["tables"], true);
    assert_eq!(site.sql("SHOW TABLES"), "cerrojo_lock");
    assert_eq!(owner.attempt(&["x"]), 0);
}

/// The client may not create a table, and need not.
fn init_again_changes_nothing_and_stops_nobody(servers: &Servers) {
    let site = servers.store();
    let holder = site.world.hold("held");
    let before = answer(&site.world.run(&["acquire", "x", "--ttl", "10m"]));
    let by_owner = site.world_of(OWNER).run(&["store", "init", "--grant", CLIENT]);
    for run in [by_owner, site.world.run(&["store", "init"])] {
        run.assert_code(0);
        assert_eq!(run.stdout, "the tables are there and up to date\n");
    }
    assert_eq!(site.world.attempt(&["x"]), 75);
    assert_eq!(answer(&site.world.run(&["acquire", "y"]))["store_id"], before["store_id"]);
    site.world.let_go();
    holder.finish().assert_code(0);
}

fn inits_that_start_at_once_all_succeed(servers: &Servers) {
    let site = servers.bare();
    let owner = site.world_of(OWNER);
    let start = |_| owner.start(&["store", "init", "--grant", CLIENT]);
    let runs: Vec<Running> = (0..8).map(start).collect();
    runs.into_iter().for_each(|run| run.finish().assert_code(0));
    assert_eq!(site.world.attempt(&["x"]), 0);
}

fn an_account_without_a_grant(servers: &Servers) {
    let site = servers.store();
    let stranger = site.world_of(STRANGER);
    for arguments in [&["run", "x", "--", "true"][..], &["store", "init"]] {
        let refused = stranger.run(arguments);
        refused.assert_code(69);
        assert!(refused.stderr.contains("`cerrojo store init --grant USER@HOST`"), "{refused:?}");
    }
    let with_host = format!("{STRANGER}@%");
    let grant = ["store", "init", "--grant", &with_host, "--grant", CLIENT];
    site.world_of(OWNER).run(&grant).assert_code(0);
    assert_eq!([&stranger, &site.world].map(|world| world.attempt(&["x"])), [0, 0]);
}

/// In some SQL modes, MariaDB's `GRANT` makes a missing account, without a password. Only `root` has the right to do that.
fn a_grant_makes_no_account(servers: &Servers) {
    let site = servers.bare();
    let root =
        World::on(format!("mysql://root@127.0.0.1:{}/{}", site.server.port(), site.database));
    let refused = root.run(&["store", "init", "--grant", "nobody-at-all"]);
    refused.assert_code(69);
    assert!(refused.stderr.contains("an account must exist"), "{refused:?}");
    assert_eq!(site.sql("SELECT COUNT(*) FROM mysql.user WHERE user = 'nobody-at-all'"), "0");
}

/// Printing needs no server. The server's own client applies the SQL, while it is in another database.
fn printed_sql(servers: &Servers) {
    let site = servers.bare();
    let nowhere = Port::reserve().unwrap();
    let print = ["store", "init", "--print", "--grant", CLIENT];
    let printed = World::on(url(OWNER, nowhere.number(), &site.database)).run(&print);
    printed.assert_code(0);
    assert!(!printed.stdout.contains(PASSWORD), "{printed:?}");
    site.server.sql(&printed.stdout).unwrap();
    let before = answer(&site.world.run(&["acquire", "x", "--ttl", "10m"]));
    site.server.sql(&printed.stdout).unwrap();
    assert_eq!(site.world.attempt(&["x"]), 75);
    assert_eq!(answer(&site.world.run(&["acquire", "y"]))["store_id"], before["store_id"]);
    let as_json = answer(&site.world.run(&[&print[..], &["--json"]].concat()));
    assert_eq!(as_json["sql"].as_str().unwrap().trim_end(), printed.stdout.trim_end());
}
