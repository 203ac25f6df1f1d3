//! Files that refuse a holder who was overtaken, from the shell.

use std::{
    fs::{self, File},
    os::unix::fs::symlink,
    process::{Command, Stdio},
};

use crate::{
    snapshots::check,
    world::{Finished, Running, World, eventually},
};

pub(crate) const STORE: &str = "0a1b2c3d4e5f60718293a4b5c6d7e8f9";
pub(crate) const OTHER: &str = "9f8e7d6c5b4a39281706f5e4d3c2b1a0";

/// The binary with a token and a store in its environment, as under `run`.
pub(crate) fn granted(world: &World, token: u64, store: &str, arguments: &[&str]) -> Command {
    let mut command = world.command();
    command.env("CERROJO_TOKEN", token.to_string()).env("CERROJO_STORE_ID", store);
    command.args(arguments);
    command
}

/// `fence write` of a text to `FILE`.
fn write(world: &World, token: u64, store: &str, text: &str) -> Finished {
    fs::write(world.path("input"), text).unwrap();
    let mut command = granted(world, token, store, &["fence", "write", "FILE"]);
    command.stdin(File::open(world.path("input")).unwrap());
    Running::start(command).finish()
}

#[test]
fn a_bare_fence_admits_what_is_not_older_of_the_same_store() {
    let world = World::new();
    let cases = [
        (&["5"][..], 0),
        (&["5"], 0),
        (&["4"], 73),
        (&["9"], 0),
        (&["9223372036854775807", "--store-id", STORE], 76),
        (&["5"], 73),
    ];
    for (arguments, code) in cases {
        world.run(&[&["fence", "admit", "STATE"], arguments].concat()).assert_code(code);
    }
    let store = ["--store-id", STORE];
    let admit = |token, more: &[&str]| {
        world.run(&[&["fence", "admit", "NAMED", token], more].concat()).code()
    };
    assert_eq!([admit("5", &store), admit("6", &[]), admit("4", &store)], [0, 76, 73]);
    Running::start(granted(&world, 1, STORE, &["fence", "admit", "NAMED", "7"])).finish();
    assert!(world.run(&["fence", "show", "NAMED"]).stdout.contains("token 7"));
}

#[test]
fn a_holder_that_was_overtaken_under_run_cannot_write() {
    let world = World::new();
    let cerrojo = env!("CARGO_BIN_EXE_cerrojo");
    let script = format!(
        "trap '' TERM; touch first-in; while [ ! -e overtaken ]; do sleep 0.02; done
        echo first | {cerrojo} fence write FILE; echo $? > first-code"
    );
    let first = world.start_script(&["--on-lost", "ignore", "x"], &script);
    world.await_file("first-in");
    world.run(&["break", "x", "--yes", "--now"]).assert_code(0);
    world.run_script(&["x"], &format!("echo second | {cerrojo} fence write FILE")).assert_code(0);
    world.touch("overtaken");
    first.finish();
    assert_eq!(world.read("first-code"), "73\n");
    assert_eq!(world.read("FILE"), "second\n");
}

#[test]
fn what_is_read_after_an_admission_is_written_by_nobody_older() {
    let world = World::new();
    write(&world, 33, STORE, "old").assert_code(0);
    let admit = &["fence", "admit", "FILE.fence", "34", "--store-id", STORE];
    world.run(admit).assert_code(0);
    write(&world, 33, STORE, "late").assert_code(73);
    write(&world, 34, STORE, "new").assert_code(0);
    assert_eq!(world.read("FILE"), "new");
}

/// The binary as under `run` with that share.
fn holding(world: &World, share: &str, token: u64, arguments: &[&str]) -> Finished {
    let mut command = granted(world, token, STORE, arguments);
    command.env("CERROJO_LOCK_SHARE", share).env("CERROJO_TOKEN_1", token.to_string());
    Running::start(command).finish()
}

#[test]
fn readers_pass_a_fence_together_between_two_writers() {
    let world = World::new();
    let read = |token: u64| {
        holding(&world, "shared", token, &["fence", "admit", "FILE.fence", &token.to_string()])
    };
    write(&world, 3, STORE, "old").assert_code(0);
    assert_eq!([6, 4, 5, 3, 2].map(|token| read(token).code()), [0, 0, 0, 0, 73]);
    write(&world, 3, STORE, "late").assert_code(73);
    write(&world, 7, STORE, "new").assert_code(0);
    read(6).assert_code(73);
}

#[test]
fn a_fence_follows_the_share_of_the_run_unless_told_otherwise() {
    let world = World::new();
    write(&world, 1, STORE, "old").assert_code(0);
    holding(&world, "shared", 2, &["fence", "write", "FILE"]).assert_code(64);
    holding(&world, "both", 2, &["fence", "write", "FILE"]).assert_code(64);
    assert_eq!(world.read("FILE"), "old");
    assert!(world.run(&["fence", "show", "FILE"]).stdout.contains("token 1 "), "not raised");
    holding(&world, "shared", 2, &["fence", "write", "FILE", "--share", "exclusive"])
        .assert_code(0);
    holding(&world, "1/4", 4, &["fence", "write", "FILE"]).assert_code(0);
    holding(&world, "1/4", 3, &["fence", "write", "FILE"]).assert_code(73);
}

#[test]
fn the_token_of_another_lock_is_a_writers_also_under_a_shared_run() {
    let world = World::new();
    let admit = |token| holding(&world, "shared", 9, &["fence", "admit", "STATE", token]).code();
    assert_eq!(["5", "4"].map(admit), [0, 73]);
}

#[test]
fn what_people_and_programs_read_of_readers_at_fences() {
    let world = World::new();
    let read = |token| ["fence", "admit", "STATE", token, "--share", "shared"];
    check(&world, "fence_admit_shared", &read("4"));
    check(&world, "fence_show_only_readers", &["fence", "show", "STATE"]);
    world.run(&["fence", "admit", "STATE", "5"]).assert_code(0);
    world.run(&read("7")).assert_code(0);
    check(&world, "fence_show_readers", &["fence", "show", "STATE"]);
    check(&world, "fence_show_readers_json", &["fence", "show", "STATE", "--json"]);
    let write = ["fence", "write", "FILE", "--token", "7", "--store-id", STORE];
    check(&world, "fence_write_shared", &[&write[..], &["--share", "shared"]].concat());
}

#[test]
fn a_token_of_another_store_is_76_until_the_store_is_adopted() {
    let world = World::new();
    write(&world, 9, STORE, "old").assert_code(0);
    write(&world, 10, OTHER, "other").assert_code(76);
    assert_eq!(world.read("FILE"), "old");
    world.run(&["fence", "adopt", "FILE", "--store-id", STORE]).assert_code(0);
    write(&world, 8, STORE, "late").assert_code(73);
    world.run(&["fence", "adopt", "FILE", "--store-id", OTHER]).assert_code(0);
    write(&world, 1, OTHER, "new").assert_code(0);
    write(&world, 10, STORE, "late").assert_code(76);
    assert_eq!(world.read("FILE"), "new");
}

// Proves: fence
#[test]
fn a_token_of_another_lock_closes_no_fence_for_good() {
    let world = World::new();
    let object = format!("file://{}", world.path("object").display());
    let objects = [["write", &object]].into_iter().filter(|_| cfg!(feature = "object-store"));
    for [verb, path] in
        [["write", "FILE"], ["append", "LOG"], ["admit", "STATE"]].into_iter().chain(objects)
    {
        let pass = |token: u64, lock: &[&str]| {
            let mut command = granted(&world, token, STORE, &["fence", verb, path]);
            command.args((verb == "admit").then(|| token.to_string())).args(lock);
            Running::start(command).finish().code()
        };
        let (ours, other) = (&["--lock", "cuenta é/7"], &["--lock", "migrations"]);
        assert_eq!([pass(9_000, &[]), pass(7, ours)], [0, 73], "{path}");
        world.run(&["fence", "lower", path]).assert_code(64);
        assert_eq!(pass(7, ours), 73, "{path}");
        world.run(&["fence", "lower", path, "--yes"]).assert_code(0);
        let codes =
            [pass(7, ours), pass(9_001, other), pass(9_001, &[]), pass(8, ours), pass(7, ours)];
        assert_eq!(codes, [0, 76, 76, 0, 73], "{path}");
        assert_eq!(world.objects(&["fence", "show", path])[0]["lock"], ours[1]);
        world.run(&["fence", "lower", path, "--yes"]).assert_code(0);
        assert_eq!(pass(1, other), 0, "{path}");
    }
    world.run(&["fence", "lower", "FLIE", "--yes"]).assert_code(64);
}

#[test]
fn the_token_of_a_run_is_not_presented_under_another_name() {
    let world = World::new();
    let write = format!("{} fence write FILE --lock account/7", env!("CARGO_BIN_EXE_cerrojo"));
    world.run_script(&["migrations"], &write).assert_code(64);
    world.run_script(&["account/7"], &write).assert_code(0);
}

#[test]
fn a_writer_with_a_slow_stdin_blocks_no_other() {
    let world = World::new();
    let mut command = granted(&world, 1, STORE, &["fence", "write", "FILE"]);
    command.stdin(Stdio::piped());
    let mut slow = Running::start(command);
    slow.write("half of what");
    write(&world, 2, STORE, "quick").assert_code(0);
    slow.hang_up();
    slow.finish().assert_code(73);
    assert_eq!(world.read("FILE"), "quick");
}

#[test]
fn a_busy_fence_is_75_after_the_wait() {
    let world = World::new();
    write(&world, 1, STORE, "old").assert_code(0);
    let lock = File::open(world.path("FILE.fence.lock")).unwrap();
    lock.lock().unwrap();
    let write_new = ["fence", "write", "FILE", "--wait", "50ms"];
    Running::start(granted(&world, 2, STORE, &write_new)).finish().assert_code(75);
    check(&world, "fence_busy", &["fence", "admit", "FILE.fence", "2", "--wait", "50ms"]);
    assert!(world.run(&["fence", "show", "FILE"]).stdout.contains("token 1"), "a look waits not");
    let waiting = Running::start(granted(&world, 2, STORE, &["fence", "write", "FILE"]));
    let inside = format!("/proc/{}/fd", waiting.id());
    eventually("the writer looks at the lock", || has_open(&inside, "FILE.fence.lock"));
    assert_eq!(world.read("FILE"), "old");
    lock.unlock().unwrap();
    waiting.finish().assert_code(0);
    assert_eq!(world.read("FILE"), "");
}

fn has_open(descriptors: &str, name: &str) -> bool {
    let Ok(descriptors) = fs::read_dir(descriptors) else { return false };
    descriptors
        .filter_map(|entry| fs::read_link(entry.ok()?.path()).ok())
        .any(|path| path.ends_with(name))
}

#[test]
fn what_is_no_fence_or_no_file_is_left_alone() {
    let world = World::new();
    fs::write(world.path("text"), "hello").unwrap();
    symlink("text", world.path("link")).unwrap();
    world.run(&["fence", "admit", "text", "1"]).assert_code(65);
    world.run(&["fence", "admit", "link", "1"]).assert_code(64);
    world.run(&["fence", "admit", ".", "1"]).assert_code(64);
    world.run(&["fence", "admit", "no-folder/STATE", "1"]).assert_code(71);
    for file in ["link", "."] {
        Running::start(granted(&world, 1, STORE, &["fence", "write", file]))
            .finish()
            .assert_code(64);
    }
    assert_eq!(world.read("text"), "hello");
}

#[test]
fn a_state_that_stands_where_the_file_belongs_is_not_written_over() {
    let world = World::new();
    world.run(&["fence", "admit", "FILE", "7"]).assert_code(0);
    let refused = write(&world, 3, STORE, "late");
    refused.assert_code(65);
    assert!(refused.stderr.contains("FILE.fence"), "{refused:?}");
    world.run(&["fence", "admit", "FILE", "6"]).assert_code(73);
    fs::rename(world.path("FILE"), world.path("FILE.fence")).unwrap();
    world.run(&["fence", "admit", "FILE", "8"]).assert_code(64);
    assert!(!world.path("FILE").exists());
}

#[test]
fn a_closed_stdin_empties_no_file_and_an_empty_one_does() {
    let world = World::new();
    write(&world, 1, STORE, "old").assert_code(0);
    let script = |stdin: &str| {
        let line = format!("{} fence write FILE {stdin}", env!("CARGO_BIN_EXE_cerrojo"));
        let mut shell = world.prepare(Command::new("sh"));
        shell.args(["-c", &line]).env("CERROJO_TOKEN", "2").env("CERROJO_STORE_ID", STORE);
        Running::start(shell).finish()
    };
    for stdin in ["<&-", "0> other"] {
        script(stdin).assert_code(64);
        assert_eq!(world.read("FILE"), "old", "{stdin}");
    }
    assert!(world.run(&["fence", "show", "FILE"]).stdout.contains("token 1 "), "not raised");
    script("< /dev/null").assert_code(0);
    assert_eq!(world.read("FILE"), "");
}

#[test]
fn a_state_that_is_emptied_or_torn_is_65_and_a_file_without_a_fence_is_none() {
    let world = World::new();
    world.run(&["fence", "admit", "STATE", "5"]).assert_code(0);
    write(&world, 5, STORE, "text").assert_code(0);
    for torn in ["", "cerr", "cerrojo-fence 1 sto", "\0\0\0\0"] {
        for (state, shown) in
            [("STATE", "STATE"), ("FILE.fence", "FILE"), ("FILE.fence", "FILE.fence")]
        {
            fs::write(world.path(state), torn).unwrap();
            world.run(&["fence", "show", shown]).assert_code(65);
            let adopt = ["fence", "adopt", shown, "--store-id", STORE];
            world.run(&adopt).assert_code(65);
            assert_eq!(world.read(state), torn);
        }
    }
    for unfenced in ["", "text"] {
        fs::write(world.path("new"), unfenced).unwrap();
        world.run(&["fence", "show", "new"]).assert_code(0);
    }
}

#[test]
fn no_fence_is_made_by_adopting_one_that_is_misspelt() {
    let world = World::new();
    write(&world, 5, STORE, "text").assert_code(0);
    world.run(&["fence", "adopt", "FLIE", "--store-id", OTHER]).assert_code(64);
    let left = fs::read_dir(world.path(".")).unwrap().map(|entry| entry.unwrap().file_name());
    assert!(left.into_iter().all(|name| !name.to_string_lossy().starts_with("FLIE")));
}

#[test]
fn usage_errors_of_fences_are_64_and_touch_nothing() {
    let world = World::new();
    let cases: &[&[&str]] = &[
        &["fence"],
        &["fence", "admit", "STATE"],
        &["fence", "admit", "STATE", "0"],
        &["fence", "admit", "STATE\r", "1"],
        &["fence", "write", "FILE\r", "--token", "1", "--store-id", STORE],
        &["fence", "admit", "STATE", "-1"],
        &["fence", "admit", "STATE", "9223372036854775808"],
        &["fence", "admit", "STATE", "1", "--store-id", "abc"],
        &["fence", "write", "STATE"],
        &["fence", "write", "STATE", "--token", "1"],
        &["fence", "write", "STATE", "--store-id", STORE],
        &["fence", "adopt", "STATE"],
        &["fence", "show"],
    ];
    for arguments in cases {
        world.run(arguments).assert_code(64);
    }
    assert_eq!(fs::read_dir(world.path(".")).unwrap().count(), 0);
}

#[test]
fn what_people_and_programs_read_of_fences() {
    let world = World::new();
    check(&world, "fence_show_none", &["fence", "show", "STATE"]);
    check(&world, "fence_show_none_json", &["fence", "show", "STATE", "--json"]);
    check(&world, "fence_admit", &["fence", "admit", "STATE", "5"]);
    check(&world, "fence_admit_json", &["fence", "admit", "STATE", "5", "--json"]);
    check(&world, "fence_stale", &["fence", "admit", "STATE", "4"]);
    check(&world, "fence_stale_json", &["fence", "admit", "STATE", "4", "--json"]);
    check(&world, "fence_other", &["fence", "admit", "STATE", "5", "--store-id", STORE]);
    check(
        &world,
        "fence_other_json",
        &["fence", "admit", "STATE", "5", "--store-id", STORE, "--json"],
    );
    check(&world, "fence_show", &["fence", "show", "STATE"]);
    check(&world, "fence_adopt", &["fence", "adopt", "STATE", "--store-id", STORE]);
    let grant = ["--token", "5", "--store-id", STORE];
    check(&world, "fence_write", &[&["fence", "write", "FILE"], &grant[..]].concat());
    check(
        &world,
        "fence_write_json",
        &[&["fence", "write", "FILE", "--json"], &grant[..]].concat(),
    );
    check(&world, "fence_show_json", &["fence", "show", "FILE", "--json"]);
    check(&world, "fence_write_without_run", &["fence", "write", "FILE"]);
    fs::write(world.path("FILE.fence"), "cerrojo-fence 1 store").unwrap();
    check(&world, "fence_damaged", &["fence", "show", "FILE"]);
    check(&world, "fence_no_state", &["fence", "admit", "FILE", "5"]);
    check(&world, "fence_no_folder", &["fence", "admit", "no-folder/STATE", "5"]);
}

/// The new file may have another owner than the old one, and must not run with that owner's rights.
#[cfg(feature = "object-store")]
#[test]
fn an_object_in_a_folder_loses_its_setuid_bit_when_a_user_replaces_it() {
    let script = r#"
        [ "$(id -u)" != 0 ] || as_user="setpriv --bounding-set=-fsetid"
        write() { echo data | $as_user "$0" fence write "file://$1" --token 1 --store-id "$2" >&2; }
        write "$@"; chmod 4755 "$1"; write "$@"; stat -c %a "$1""#;
    let world = World::new();
    let mut command = world.prepare(Command::new("sh"));
    command
        .args(["-ec", script, env!("CARGO_BIN_EXE_cerrojo")])
        .arg(world.path("object"))
        .arg(STORE);
    let run = Running::start(command).finish();
    assert_eq!(run.stdout, "755\n", "{run:?}");
}
