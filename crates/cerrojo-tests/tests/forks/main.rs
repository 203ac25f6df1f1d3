//! What a forked child inherits: the state of the random numbers, blocking lockers and local stores.
#![cfg(target_os = "linux")]

use std::{
    collections::HashSet,
    io::Write,
    process::{Command, exit},
};

use cerrojo::{OwnerId, StoreId, blocking};
use cerrojo_testbed::{Fork, Process};
use cerrojo_tests::LONG;

mod of_local_stores;

/// Set for the process that is forked.
const FORKED: &str = "CERROJO_TEST_FORKED";

// Proves: owner-only
#[test]
fn forked_processes_never_have_the_same_id() {
    if std::env::var_os(FORKED).is_some() {
        print_ids_and_exit();
    }
    let text = run_forked("forked_processes_never_have_the_same_id");
    let ids: Vec<_> = text.lines().filter_map(|line| line.strip_prefix("id ")).collect();
    assert_eq!(ids.len(), 4, "{text}");
    assert_eq!(ids.iter().collect::<HashSet<_>>().len(), 4, "an id twice: {text}");
}

/// A forked child does not have the thread of its parent's blocking locker.
#[test]
fn a_child_is_told_to_connect_again_and_does_not_hang() {
    if std::env::var_os(FORKED).is_some() {
        let locks = blocking::connect("memory:").unwrap();
        let guard = locks.acquire("job").unwrap();
        std::fs::create_dir(Fork::AT).unwrap();
        let results = [guard.check(), locks.acquire("other").map(drop), guard.release()];
        drop(locks);
        say(&format!("{:?}", results.map(|result| result.map_err(|error| error.kind()))));
        exit(0);
    }
    let text = run_forked("a_child_is_told_to_connect_again_and_does_not_hang");
    assert!(text.contains("[Ok(()), Ok(()), Ok(())]"), "{text}");
    assert!(text.contains("[Err(Invalid), Err(Invalid), Err(Invalid)]"), "{text}");
}

/// What this test prints when it is run in a process that is forked.
fn run_forked(test: &str) -> String {
    let mut command = Command::new(std::env::current_exe().unwrap());
    command.args(["--exact", test, "--nocapture"]);
    let fork = Fork::new().unwrap();
    let parent = Process::spawn(fork.apply(command.env(FORKED, "1"))).unwrap();
    parent.rest(LONG).expect("the process or one of its children hangs").join("\n")
}

/// Prints a line in one write, because two processes share stdout.
fn say(line: &str) {
    std::io::stdout().write_all(format!("\n{line}\n").as_bytes()).unwrap();
}

/// The first ids come before the fork, so that whatever is set up once is set up.
fn print_ids_and_exit() -> ! {
    let _before = (OwnerId::random(), StoreId::random());
    std::fs::create_dir(Fork::AT).unwrap();
    say(&format!("id {}\nid {}", OwnerId::random().to_hex(), StoreId::random()));
    exit(0)
}
