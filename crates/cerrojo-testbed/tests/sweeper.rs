//! Nothing outlives a process that asked for the sweeper.
#![allow(clippy::unwrap_used, clippy::print_stdout, reason = "a failed step fails the test")]

use std::{fs, io, path::Path, process::Command, time::Duration};

use cerrojo_testbed::{Process, sweep_at_exit, temporary_folder};

const LONG: Duration = Duration::from_secs(60);

/// Set for the copy of this program that is killed.
const IS_VICTIM: &str = "TESTBED_SWEEPER_VICTIM";

const TEST: &str = "a_frozen_child_its_child_and_a_folder_go_with_a_process_that_is_killed";

/// Says what it would leave behind, and waits.
fn be_the_victim() {
    sweep_at_exit().unwrap();
    let folder = temporary_folder("testbed-swept ").unwrap();
    let script = "trap '' HUP; sleep 600 & echo $!; wait";
    let start = || Process::spawn(Command::new("sh").args(["-c", script])).unwrap();
    // The end of the thread that started it must not end it.
    let child = std::thread::spawn(start).join().unwrap();
    let grandchild = child.line(LONG).unwrap();
    child.freeze().unwrap();
    println!("\nleft|{}|{grandchild}|{}", child.id(), folder.path().display());
    io::read_to_string(io::stdin()).unwrap();
}

fn runs(id: &str) -> bool {
    fs::read_to_string(format!("/proc/{id}/stat")).is_ok_and(|stat| !stat.contains(") Z "))
}

#[test]
fn a_frozen_child_its_child_and_a_folder_go_with_a_process_that_is_killed() {
    if std::env::var_os(IS_VICTIM).is_some() {
        return be_the_victim();
    }
    let mut again = Command::new(std::env::current_exe().unwrap());
    let mut victim = Process::spawn(again.args([TEST, "--nocapture"]).env(IS_VICTIM, "1")).unwrap();
    let mut lines = std::iter::repeat_with(|| victim.line(LONG).unwrap());
    let left = lines.find(|line| line.starts_with("left|")).unwrap();
    let [_, child, grandchild, folder] = left.split('|').collect::<Vec<_>>().try_into().unwrap();
    assert!(runs(child) && runs(grandchild) && Path::new(folder).exists());
    victim.kill().unwrap();
    // The folders go last.
    let script = r#"while [ -e "$1" ]; do sleep 0.05; done"#;
    let mut gone = Process::spawn(Command::new("sh").args(["-c", script, "sh", folder])).unwrap();
    gone.wait(LONG).unwrap();
    assert!(!runs(child) && !runs(grandchild));
}
