//! Every command, as scripts call it.

use serde_json::Value;

use super::{Store, Tests, as_owner, check_token};
use crate::world::{answer, eventually, is_gone};

pub(crate) const TESTS: Tests = &[
    ("a_script_acquires_renews_and_releases", a_script_acquires_renews_and_releases),
    ("an_acquire_that_names_its_owner_finds_its_grant", an_acquire_names_its_owner),
    ("a_lock_is_listed_shown_and_broken", a_lock_is_listed_shown_and_broken),
    ("a_lock_is_kept_for_a_process", a_lock_is_kept_for_a_process),
    // Proves: breaking, detached-lease
    ("a_break_leaves_a_script_the_validity_that_it_was_told", a_break_leaves_the_validity),
    ("every_command_works", every_command_works),
];

fn a_script_acquires_renews_and_releases(store: &dyn Store) {
    let site = store.site();
    let world = site.world();
    let first = answer(&world.run(&["acquire", "x", "--ttl", "1m"]));
    check_token(store, &first);
    assert_eq!(first["ttl_ms"], 60_000);
    assert!(first["valid_for_ms"].as_u64().is_some_and(|valid| valid < 60_000), "{first}");
    world.run(&["acquire", "x", "-n"]).assert_code(75);
    let renewed = answer(&as_owner(world, &first, &["renew", "x", "--ttl", "2m"]));
    for key in ["owner", "token", "store_id"] {
        assert_eq!(renewed[key], first[key]);
    }
    assert_eq!(renewed["ttl_ms"], 120_000);
    as_owner(world, &first, &["release", "x"]).assert_code(0);
    as_owner(world, &first, &["release", "x"]).assert_code(79);
    as_owner(world, &first, &["renew", "x"]).assert_code(79);
}

fn an_acquire_names_its_owner(store: &dyn Store) {
    let site = store.site();
    let (world, owner) = (site.world(), "0123456789abcdef".repeat(2));
    let acquire = ["acquire", "x", "-n", "--owner", &owner];
    let (first, again) = (answer(&world.run(&acquire)), answer(&world.run(&acquire)));
    check_token(store, &first);
    assert_eq!(first["owner"], owner);
    for key in ["owner", "token", "store_id", "ttl_ms"] {
        assert_eq!(again[key], first[key]);
    }
    assert_eq!(answer(&world.run(&["show", "x", "--json"]))["pid"], std::process::id());
    world.run(&["acquire", "x", "-n", "--owner", &"7".repeat(32)]).assert_code(75);
    as_owner(world, &first, &["release", "x"]).assert_code(0);
}

fn a_lock_is_listed_shown_and_broken(store: &dyn Store) {
    let site = store.site();
    let world = site.world();
    let names = ["a {b} 'c' \"d\"", "x", "x/1"];
    let holders = names.map(|name| answer(&world.run(&["acquire", name])));
    let listed = world.run(&["ls", "--json"]).stdout;
    let listed: Vec<Value> =
        listed.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    assert_eq!(listed.iter().map(|lock| &lock["name"]).collect::<Vec<_>>(), names);
    let shown = answer(&world.run(&["show", "x", "--json"]));
    check_token(store, &shown);
    assert_eq!(shown["token"], holders[1]["token"]);
    assert_eq!(shown["pid"], std::process::id());
    assert_eq!(shown["owner"].as_str().unwrap(), &holders[1]["owner"].as_str().unwrap()[..8]);
    assert_eq!(shown["ends_in_ms"].is_u64(), store.facts().tells_end, "{shown}");
    assert!(shown["ends_in_ms"].as_u64().unwrap_or_default() <= 30_000, "{shown}");
    assert_eq!(world.run(&["ls", "x/"]).stdout.lines().count(), 1);
    let broken = answer(&world.run(&["break", "x", "--yes", "--json"]));
    assert_eq!((&broken["free"], &broken["holder"]["broken"]), (&"at_expiry".into(), &true.into()));
    assert_eq!(answer(&world.run(&["show", "x", "--json"]))["broken"], true);
    as_owner(world, &holders[1], &["renew", "x"]).assert_code(79);
    let broken = answer(&world.run(&["break", "x/1", "--yes", "--now", "--json"]));
    assert_eq!((&broken["free"], &broken["holder"]["broken"]), (&"now".into(), &true.into()));
    world.run(&["show", "x/1"]).assert_code(1);
}

fn a_lock_is_kept_for_a_process(store: &dyn Store) {
    let site = store.site();
    let world = site.world();
    let own = std::process::id().to_string();
    let kept = answer(&world.run(&["acquire", "x", "--pid", &own, "--ttl", "3s"]));
    // It is renewed: nobody else enters for as long as two TTLs.
    world.run(&["acquire", "x", "-w", "7s"]).assert_code(75);
    as_owner(world, &kept, &["release", "x"]).assert_code(0);
    let background_holder = kept["keeper_pid"].to_string().parse().unwrap();
    eventually("the background holder ends", || is_gone(background_holder));
}

/// The background holder sees the break at its next renewal, within 1 s, and its own validity ends 2 s later.
fn a_break_leaves_the_validity(store: &dyn Store) {
    let site = store.site();
    let world = site.world();
    let mut script = std::process::Command::new("cat");
    let script = cerrojo_testbed::Process::spawn(&mut script).unwrap();
    let pid = script.id().to_string();
    let kept = answer(&world.run(&["acquire", "x", "--pid", &pid, "--ttl", "3s"]));
    as_owner(world, &kept, &["renew", "x", "--ttl", "1m"]).assert_code(0);
    // By then the background holder has renewed, and has seen the longer end.
    world.run(&["acquire", "x", "-w", "1500ms"]).assert_code(75);
    world.run(&["break", "x", "--yes"]).assert_code(0);
    world.run(&["acquire", "x", "-w", "4s"]).assert_code(75);
    drop(script);
    world.run(&["acquire", "x", "-w", "30s"]).assert_code(0);
}

fn every_command_works(store: &dyn Store) {
    let site = store.site();
    let world = site.world();
    let owner = "0".repeat(32);
    let cases: &[(&[&str], i32)] = &[
        (&["run", "x", "--", "true"], 0),
        (&["acquire", "x", "--ttl", "1m"], 0),
        (&["run", "x", "-n", "--", "true"], 75),
        (&["run", "x", "-w", "50ms", "-E", "9", "--", "true"], 9),
        (&["renew", "z", "--owner", &owner], 79),
        (&["release", "z", "--owner", &owner], 79),
        (&["ls"], 0),
        (&["show", "x"], 0),
        (&["show", "z"], 1),
        (&["break", "z", "--yes"], 1),
        (&["prune"], 0),
        (&["store"], 64),
        (&["store", "init", "more"], 64),
        (&["store", "init", "--grant"], 64),
        (&["store", "init", "--print"], 0),
    ];
    for (arguments, code) in cases {
        world.run(arguments).assert_code(*code);
    }
}
