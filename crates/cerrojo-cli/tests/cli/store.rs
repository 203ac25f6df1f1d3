//! Which store a command uses, and the options that a store refuses.

use std::{fs, path::Path, process::Command};

use crate::world::{Finished, Running, World};

const BINARY: &str = env!("CARGO_BIN_EXE_cerrojo");

/// The binary with no store named, for a user whose home is in the folder of the test. Nothing there counts as temporary.
fn unnamed(world: &World, state: Option<&str>, arguments: &[&str]) -> Finished {
    start_unnamed(world, state, arguments).finish()
}

fn start_unnamed(world: &World, state: Option<&str>, arguments: &[&str]) -> Running {
    let mut command = world.command();
    command.args(arguments).env("HOME", world.path("home")).env("TMPDIR", "/nowhere");
    command.env_remove("CERROJO_STORE").env_remove("XDG_STATE_HOME");
    if let Some(state) = state {
        command.env("XDG_STATE_HOME", world.path(state));
    }
    Running::start(command)
}

#[test]
fn without_a_command_the_help_has_its_lines() {
    for arguments in [&[][..], &["fence"], &["store"]] {
        let run = unnamed(&World::new(), None, arguments);
        run.assert_code(64);
        assert!(run.stderr.contains("\nCommands:\n") && !run.stderr.contains("\\n"), "{run:?}");
    }
}

// Proves: safe-setup
#[test]
fn a_url_in_the_wrong_place_is_not_repeated() {
    let url = "redis://:hush@host";
    for arguments in [&[url, "ls"][..], &["show", "x", url], &["acquire", "x", "--ttl", url]] {
        let run = unnamed(&World::new(), None, arguments);
        run.assert_code(64);
        assert!(run.stderr.contains("redis://...") && !run.stderr.contains("hush"), "{run:?}");
    }
}

#[test]
fn init_warns_when_no_store_is_named() {
    let run = unnamed(&World::new(), None, &["store", "init"]);
    run.assert_code(0);
    assert!(run.stderr.contains("for this machine only"), "{run:?}");
}

#[test]
fn a_lock_in_memory_comes_with_a_warning() {
    let world = World::on("memory:".to_owned());
    assert!(world.run(&["run", "x", "--", "true"]).stderr.contains("excludes no other process"));
    assert_eq!(world.run(&["run", "x", "-q", "--", "true"]).stderr, "");
}

fn is_empty(folder: &Path) -> bool {
    fs::read_dir(folder).unwrap().next().is_none()
}

// Proves: runner
#[test]
fn a_cerrojo_inside_of_run_takes_its_locks_in_the_same_store() {
    let world = World::new();
    world.run_script(&["x"], &format!("{BINARY} acquire y")).assert_code(0);
    world.run(&["show", "y"]).assert_code(0);
    let by_option = ["--store", world.store(), "run", "x", "--", BINARY, "acquire", "z"];
    unnamed(&world, None, &by_option).assert_code(0);
    world.run(&["show", "z"]).assert_code(0);
    let at_the_default_place = unnamed(&world, None, &["run", "x", "--", BINARY, "show", "x"]);
    at_the_default_place.assert_code(0);
}

// Proves: runner
#[test]
fn inside_of_run_without_a_store_every_command_asks_for_one() {
    let world = World::new();
    let owner = "0".repeat(32);
    let cases: &[&[&str]] = &[
        &["run", "y", "--", "true"],
        &["acquire", "y"],
        &["renew", "x", "--owner", &owner],
        &["release", "x", "--owner", &owner],
        &["ls"],
        &["show", "x"],
        &["break", "x", "--yes"],
        &["prune"],
        &["store", "init"],
    ];
    for arguments in cases {
        let mut command = world.command();
        command.args(*arguments).env("CERROJO_LOCK", "x").env("XDG_STATE_HOME", world.path("s"));
        let run = Running::start(unset_store(command)).finish();
        run.assert_code(64);
        assert!(run.stderr.contains("`cerrojo run x`"), "{run:?}");
    }
    assert!(is_empty(&world.path(".")));
}

fn unset_store(mut command: Command) -> Command {
    command.env_remove("CERROJO_STORE");
    command
}

#[test]
fn a_mistyped_store_is_refused_and_not_created() {
    let world = World::new();
    let here = world.path("locks").display().to_string();
    let behind = ["\r", "\n", "\r\n", " ", "\t", "\"", "\u{feff}", "\u{a0}"];
    let mut stores: Vec<String> = behind.map(|end| format!("local:{here}{end}")).into();
    stores
        .extend(["locks", "./locks", "~/locks", "$HOME/locks"].map(|path| format!("local:{path}")));
    stores.extend([
        format!("\"local:{here}\""),
        format!("\u{feff}local:{here}"),
        format!(" local:{here}"),
    ]);
    for store in &stores {
        for arguments in [&["run", "x", "--", "true"][..], &["ls"], &["store", "init"]] {
            let mut command = world.command();
            command.args(arguments).env("CERROJO_STORE", store);
            let by_environment = Running::start(command).finish();
            by_environment.assert_code(69);
            let by_option = world.run(&[&["--store", store], arguments].concat());
            assert_eq!(by_option.stderr, by_environment.stderr, "{store:?}");
        }
    }
    assert!(is_empty(&world.path(".")));
}

#[test]
fn an_empty_url_is_not_the_default_place() {
    let world = World::new();
    let mut command = world.command();
    command.args(["acquire", "x"]).env("CERROJO_STORE", "").env("HOME", world.path("home"));
    let run = Running::start(command).finish();
    run.assert_code(69);
    assert!(run.stderr.contains("unset CERROJO_STORE"), "{run:?}");
    assert!(world.run(&["ls", "--store", ""]).stderr.contains("--store is empty"));
    assert!(is_empty(&world.path(".")));
}

#[test]
fn a_name_that_only_looks_like_another_is_pointed_out() {
    let world = World::new();
    for name in ["x ", "\u{feff}x", " x"] {
        let run = world.run(&["run", name, "--", "true"]);
        run.assert_code(0);
        assert!(run.stderr.contains("not the same as `x`"), "{run:?}");
    }
    assert_eq!(world.run(&["run", "x y", "--", "true"]).stderr, "");
}

#[test]
fn a_relative_folder_is_answered_by_the_whole_path() {
    let world = World::new();
    let run = world.run(&["--store", "local:locks", "acquire", "x"]);
    let whole = fs::canonicalize(world.path(".")).unwrap().join("locks");
    assert!(run.stderr.contains(&format!("local:{}", whole.display())), "{run:?}");
}

#[test]
fn commands_that_acquire_nothing_warn_of_a_missing_store() {
    let world = World::new();
    let owner = "0".repeat(32);
    let cases: &[(&[&str], i32)] = &[
        (&["ls"], 0),
        (&["show", "x"], 1),
        (&["break", "x", "--yes"], 1),
        (&["prune"], 0),
        (&["renew", "x", "--owner", &owner], 79),
        (&["release", "x", "--owner", &owner], 79),
    ];
    for (arguments, code) in cases {
        let run = world.run(arguments);
        run.assert_code(*code);
        assert!(run.stderr.contains("there is no store at"), "{run:?}");
        unnamed(&world, None, arguments).assert_code(*code);
        unnamed(&world, Some("state"), arguments).assert_code(*code);
    }
    assert!(is_empty(&world.path(".")));
    world.run_script(&["x"], "true").assert_code(0);
    assert_eq!(world.run(&["ls"]).stderr, "");
}

#[test]
fn a_store_that_was_made_before_its_first_lock_is_that_of_cron_too() {
    let world = World::new();
    unnamed(&world, Some("state"), &["store", "init"]).assert_code(0);
    unnamed(&world, None, &["acquire", "x"]).assert_code(0);
    unnamed(&world, Some("state"), &["acquire", "x", "-n"]).assert_code(75);
}

// Proves: runner
#[test]
fn a_shell_and_cron_have_one_store_whoever_comes_first() {
    for [first, second] in [[Some("state"), None], [None, Some("state")]] {
        let world = World::new();
        unnamed(&world, first, &["acquire", "x"]).assert_code(0);
        for state in [second, first] {
            unnamed(&world, state, &["acquire", "x", "-n"]).assert_code(75);
            assert_eq!(unnamed(&world, state, &["show", "x"]).stderr, "");
        }
    }
}

// Proves: runner
#[test]
fn a_shell_and_cron_that_come_first_at_once_have_one_store() {
    for _ in 0..8 {
        let world = World::new();
        let both = [Some("state"), None];
        let started = both.map(|state| start_unnamed(&world, state, &["acquire", "x", "-n"]));
        let mut codes = started.map(|running| running.finish().status.code());
        codes.sort_unstable();
        assert_eq!(codes, [Some(0), Some(75)]);
    }
}

#[test]
fn two_stores_at_the_usual_places_are_named() {
    let world = World::new();
    for store in ["state/cerrojo", "home/.local/state/cerrojo"] {
        let url = format!("local:{}", world.path(store).display());
        world.run(&["--store", &url, "acquire", "x"]).assert_code(0);
    }
    let run = unnamed(&world, Some("state"), &["show", "x"]);
    run.assert_code(0);
    assert!(run.stderr.contains("home/.local/state/cerrojo"), "{run:?}");
}

/// A temporary folder will be deleted, so no link may lead other processes to its store.
#[test]
fn a_state_home_among_temporary_files_is_a_store_apart() {
    let world = World::new();
    unnamed(&world, None, &["acquire", "x"]).assert_code(0);
    let mut command = world.command();
    command.args(["acquire", "x", "-n"]).env("HOME", world.path("home"));
    command.env("TMPDIR", world.path("tmp")).env("XDG_STATE_HOME", world.path("tmp/state"));
    Running::start(unset_store(command)).finish().assert_code(0);
    assert!(world.path("tmp/state/cerrojo").is_dir());
}

#[track_caller]
fn assert_refused(world: &World, options: &[&str], advice: &str) {
    let run = world.run_script(options, "touch ran");
    run.assert_code(69);
    assert!(run.stderr.contains("--hold-at-least") && run.stderr.contains(advice), "{run:?}");
    assert!(!world.path("ran").exists());
}

#[test]
fn a_minimum_hold_in_memory_is_refused_before_the_job() {
    let world = World::on("memory:".to_owned());
    assert_refused(&world, &["x", "-q", "--hold-at-least", "5m"], "`local:`");
}

#[test]
#[cfg(feature = "object-store")]
fn a_minimum_hold_that_would_never_end_is_refused_before_the_job() {
    let folder = tempfile::tempdir().unwrap();
    let world = World::on(format!("file://{}?clock_margin_ms=off", folder.path().display()));
    assert_refused(&world, &["x", "-n", "--hold-at-least", "5m"], "clock_margin_ms");
    assert_refused(&world, &["x", "-w", "1m", "--hold-at-least", "5m"], "clock_margin_ms");
    world.run_script(&["x", "-w", "6m", "--hold-at-least", "5m"], "true").assert_code(0);
}
