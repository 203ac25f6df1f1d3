//! The password in CERROJO_STORE stays there.

use std::{
    fs::{self, DirEntry},
    io,
};

use super::{Store, Tests, traced};
use crate::world::{Running, World, answer, eventually};

pub(crate) const TESTS: Tests = &[
    ("a_command_does_not_get_the_password", a_command_does_not_get_the_password),
    (
        "a_command_that_does_not_get_the_store_takes_no_lock_in_another",
        a_command_that_does_not_get_the_store_takes_no_lock_in_another,
    ),
    ("no_output_shows_the_password", no_output_shows_the_password),
    ("no_log_shows_an_owner_id", no_log_shows_an_owner_id),
    ("a_wrong_password_is_not_repeated", a_wrong_password_is_not_repeated),
    ("no_argument_of_ours_is_the_password", no_argument_of_ours_is_the_password),
];

fn a_command_does_not_get_the_password(store: &dyn Store) {
    let site = store.site();
    let run = site.world().run_script(&["x"], "env; tr '\\0' '\\n' < /proc/self/environ");
    run.assert_code(0);
    assert!(run.stdout.contains("CERROJO_LOCK=x"), "{run:?}");
    assert!(!run.stdout.contains(site.password()), "{run:?}");
}

fn a_command_that_does_not_get_the_store_takes_no_lock_in_another(store: &dyn Store) {
    let site = store.site();
    let cerrojo = env!("CARGO_BIN_EXE_cerrojo");
    let inside = |named: &str| format!("XDG_STATE_HOME=$PWD/state {named} {cerrojo} acquire y");
    let run = site.world().run_script(&["x"], &inside(""));
    run.assert_code(64);
    assert!(run.stderr.contains("--store"), "{run:?}");
    assert!(!site.world().path("state").exists());
    let mut named = site.world().command();
    named.args(["run", "x", "-c", &inside("CERROJO_STORE=$LOCKS")]);
    named.env("LOCKS", site.world().store());
    Running::start(named).finish().assert_code(0);
    site.world().run(&["show", "y"]).assert_code(0);
    site.world().run(&["break", "y", "--yes", "--now"]).assert_code(0);
}

fn no_output_shows_the_password(store: &dyn Store) {
    let site = store.site();
    let cases: &[&[&str]] = &[
        &["run", "x", "--", "true"],
        &["acquire", "x", "--ttl", "1m"],
        &["run", "x", "-n", "--json", "--", "true"],
        &["acquire", "x", "-w", "100ms"],
        &["ls"],
        &["show", "x", "--json"],
        &["break", "x", "--yes", "--now"],
        &["run", "x", "--fenced", "--", "true"],
        &["prune"],
        &["store", "init"],
        &["store", "init", "--print"],
        &["--help"],
        &["no-command"],
    ];
    for arguments in cases {
        let run = traced(site.world(), arguments);
        let said = run.stdout.clone() + &run.stderr;
        assert!(!said.contains(site.password()), "{arguments:?}: {run:?}");
    }
}

/// The logs of the drivers count too.
fn no_log_shows_an_owner_id(store: &dyn Store) {
    let site = store.site();
    let acquired = traced(site.world(), &["acquire", "x", "--ttl", "1m"]);
    let told = answer(&acquired);
    let owner = told["owner"].as_str().unwrap();
    let mut said = acquired.stderr;
    for arguments in
        [&["renew", "x"][..], &["acquire", "x", "-n"], &["show", "x"], &["release", "x"]]
    {
        let mut command = site.world().command();
        command.args(arguments).env("CERROJO_LOG", "trace").env("CERROJO_OWNER", owner);
        said += &Running::start(command).finish().stderr;
    }
    assert!(said.contains("acquired"), "it logs something: {said}");
    assert!(!said.contains(owner), "{said}");
}

fn a_wrong_password_is_not_repeated(store: &dyn Store) {
    let site = store.site();
    let world = World::on(site.world().store().replace(site.password(), "guessed-wrong"));
    for arguments in
        [&["ls"][..], &["ls", "--json"], &["run", "x", "--", "true"], &["store", "init"]]
    {
        let run = traced(&world, arguments);
        run.assert_code(69);
        assert!(run.stderr.contains(store.facts().wrong_password), "{run:?}");
        assert!(!run.stderr.contains("guessed-wrong"), "{run:?}");
    }
}

/// Checks the runner, guardian and launcher of a waiting run, a run that holds, and a background holder.
fn no_argument_of_ours_is_the_password(store: &dyn Store) {
    let site = store.site();
    let own = std::process::id().to_string();
    site.world().run(&["acquire", "kept", "--pid", &own]).assert_code(0);
    let holder = site.world().hold("x");
    let waiter = site.world().start_script(&["x"], "true");
    eventually("it waits", || !waiter.said().is_empty());
    let processes = our_arguments();
    assert!(processes.contains("--guardian-of x"), "{processes}");
    assert!(processes.contains("--keeper-of kept"), "{processes}");
    assert!(!processes.contains(site.password()), "{processes}");
    site.world().let_go();
    holder.finish().assert_code(0);
    waiter.finish().assert_code(0);
    site.world().run(&["break", "kept", "--yes", "--now"]).assert_code(0);
}

/// The arguments of each process of ours.
fn our_arguments() -> String {
    let read = |entry: io::Result<DirEntry>| fs::read(entry.ok()?.path().join("cmdline")).ok();
    let all = fs::read_dir("/proc").unwrap().filter_map(read);
    let all = all.map(|line| String::from_utf8_lossy(&line).replace('\0', " "));
    all.filter(|line| line.contains("cerrojo")).collect::<Vec<_>>().join("\n")
}
