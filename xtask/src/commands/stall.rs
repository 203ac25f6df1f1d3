//! `cargo xtask stall`

use std::{collections::HashSet, fs, process::Command, thread, time::Duration};

use super::test;
use crate::{
    process::{self, Outcome},
    programs::Program,
};

/// How long all processes are stopped, and how long they run before that.
const STALL: Duration = Duration::from_millis(400);
const RUN: Duration = Duration::from_secs(5);

/// Runs the tests, and stops all their processes now and then, as a shared host does. A test that fails only here depends on
/// timing.
pub(crate) fn run(args: &[String]) -> Outcome {
    let programs = test::prepare(args)?;
    thread::spawn(|| {
        loop {
            thread_sleep(RUN);
            let all = running_below(std::process::id());
            signal("-STOP", &all);
            thread_sleep(STALL);
            signal("-CONT", &all);
        }
    });
    // One at a time and without retries: only the stalls are to make a test fail.
    let fails = |program: &&Program| process::run(program.command().args(&program.args)).is_err();
    let failed: Vec<_> =
        programs.iter().filter(fails).map(|program| program.name.as_str()).collect();
    if failed.is_empty() { Ok(()) } else { Err(format!("failed: {}", failed.join(", "))) }
}

#[allow(clippy::disallowed_methods, reason = "a thread of its own, and no test")]
fn thread_sleep(length: Duration) {
    thread::sleep(length);
}

/// Sends the signal to each of the processes that still exists.
fn signal(signal: &str, processes: &[u32]) {
    let ids = processes.iter().map(u32::to_string);
    drop(Command::new("kill").arg(signal).args(ids).output());
}

struct Process {
    id: u32,
    parent: u32,
    /// We must not continue a process that a test has stopped.
    is_stopped: bool,
}

/// The descendants of a process, except those that are stopped.
fn running_below(root: u32) -> Vec<u32> {
    let all: Vec<_> = processes().collect();
    let mut family = HashSet::from([root]);
    let mut before = 0;
    while family.len() > before {
        before = family.len();
        let children = all.iter().filter(|process| family.contains(&process.parent));
        let children: Vec<_> = children.map(|process| process.id).collect();
        family.extend(children);
    }
    let ours = all.iter().filter(|process| process.id != root && family.contains(&process.id));
    ours.filter(|process| !process.is_stopped).map(|process| process.id).collect()
}

fn processes() -> impl Iterator<Item = Process> {
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    entries.filter_map(|entry| look(entry.file_name().to_str()?.parse().ok()?))
}

/// The program's name stands in brackets, and may hold anything.
fn look(id: u32) -> Option<Process> {
    let stat = fs::read_to_string(format!("/proc/{id}/stat")).ok()?;
    let mut fields = stat.rsplit_once(')')?.1.split_whitespace();
    let is_stopped = fields.next()?.eq_ignore_ascii_case("T");
    Some(Process { id, parent: fields.next()?.parse().ok()?, is_stopped })
}

#[cfg(test)]
mod tests {
    use std::process::Stdio;

    use super::*;

    #[test]
    fn what_was_started_is_found_unless_it_is_stopped() {
        let mut child = Command::new("cat").stdin(Stdio::piped()).spawn().unwrap();
        let is_found = || running_below(std::process::id()).contains(&child.id());
        let soon = |found| (0..100_000).any(|_| is_found() == found);
        assert!(soon(true));
        signal("-STOP", &[child.id()]);
        assert!(soon(false), "still taken for one that runs");
        signal("-CONT", &[child.id()]);
        assert!(soon(true), "taken for one that is stopped");
        child.kill().unwrap();
        child.wait().unwrap();
    }
}
