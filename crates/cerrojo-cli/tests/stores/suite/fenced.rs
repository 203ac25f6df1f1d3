//! The output for a lock with a token.

use serde_json::Value;

use super::{Store, Tests, loss::STAYS};
use crate::world::{answer, eventually};

pub(crate) const TESTS: Tests = &[
    ("a_command_gets_a_growing_token_and_the_store_id", a_command_gets_token_and_store_id),
    ("a_fenced_file_refuses_the_older_of_two_commands", a_fenced_file_refuses_the_older),
    ("holding_without_a_command_tells_the_token", holding_without_a_command_tells_the_token),
    ("a_command_outlives_a_restart_of_the_server", a_server_that_is_restarted),
];

fn a_command_gets_token_and_store_id(store: &dyn Store) {
    let site = store.site();
    let script = "echo $CERROJO_TOKEN $CERROJO_STORE_ID ${CERROJO_STORE-none}; exit 7";
    let tell = || {
        let run = site.world().run_script(&["x", "--fenced"], script);
        run.assert_code(7);
        let words: Vec<_> = run.stdout.split_whitespace().map(str::to_owned).collect();
        assert_eq!(words[2], "none", "{run:?}");
        (words[0].parse::<u64>().unwrap(), words[1].clone())
    };
    let (first, second) = (tell(), tell());
    assert!(first.0 < second.0, "{first:?} {second:?}");
    assert_eq!(first.1, second.1);
    assert_eq!(first.1, answer(&site.world().run(&["acquire", "y"]))["store_id"]);
    site.world().run(&["show", "x"]).assert_code(1);
}

/// The first command is broken out of its lock, and writes late.
fn a_fenced_file_refuses_the_older(store: &dyn Store) {
    let site = store.site();
    let world = site.world();
    let older = answer(&world.run(&["acquire", "x", "--fenced"]));
    world.run(&["break", "x", "--yes", "--now"]).assert_code(0);
    let write = format!("echo newer | {} fence write file", env!("CARGO_BIN_EXE_cerrojo"));
    world.run_script(&["x"], &write).assert_code(0);
    let [token, id] = ["token", "store_id"].map(|key| older[key].as_str().unwrap());
    world.run(&["fence", "write", "file", "--token", token, "--store-id", id]).assert_code(73);
    assert_eq!(world.read("file"), "newer\n");
}

fn holding_without_a_command_tells_the_token(store: &dyn Store) {
    let site = store.site();
    let holder = site.world().start(&["run", "x", "--json"]);
    eventually("it says so", || !holder.told().is_empty());
    let told: Value = serde_json::from_str(&holder.told()).unwrap();
    let shown = answer(&site.world().run(&["show", "x", "--json"]));
    assert_eq!((&told["held"], &told["token"]), (&Value::Bool(true), &shown["token"]));
    holder.signal(rustix::process::Signal::TERM);
    holder.finish().assert_code(0);
    site.world().run(&["show", "x"]).assert_code(1);
}

/// The lock is on the disk, and renewed again soon enough.
fn a_server_that_is_restarted(store: &dyn Store) {
    let site = store.alone();
    let holder = site.world().start_script(&["x", "--ttl", "1m"], STAYS);
    site.world().await_file("ready");
    site.server().kill().unwrap();
    site.server().restart().unwrap();
    site.world().run(&["run", "x", "-n", "--", "true"]).assert_code(75);
    site.world().touch("end");
    holder.finish().assert_code(0);
    site.world().run(&["show", "x"]).assert_code(1);
}
