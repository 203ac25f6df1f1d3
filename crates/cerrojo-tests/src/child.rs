//! Child processes of tests. A child is the test program in another role, and prints a line for each step.

use std::{
    fs,
    io::{self, Write},
    process::{Command, ExitCode},
};

use cerrojo::{Error, Result};
use cerrojo_testbed::{ClockSkew, Process};
use tokio::runtime::Runtime;

use crate::{test::Outcome, time::LONG};

const CHILD: &str = "--child";

/// Starts a child with a role, a URL and further arguments, and waits until it has connected.
pub fn opened(words: &[&str]) -> Outcome<Process> {
    is_open(Process::again([CHILD].iter().chain(words))?)
}

/// As [`opened`], with a skewed wall clock in the child.
pub fn opened_under(skew: &ClockSkew, words: &[&str]) -> Outcome<Process> {
    let mut command = Command::new(std::env::current_exe()?);
    is_open(Process::spawn(skew.apply(command.arg(CHILD).args(words)))?)
}

fn is_open(child: Process) -> Outcome<Process> {
    match child.line(LONG)? {
        line if line == "open" => Ok(child),
        line => Err(line.into()),
    }
}

/// If this process is a child, runs its role and returns the exit code.
pub fn child_main(play: fn(&str, &str, &[&str]) -> Result<()>) -> Option<ExitCode> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let words: Vec<&str> = arguments.iter().map(String::as_str).collect();
    let [CHILD, role, url, more @ ..] = words.as_slice() else { return None };
    if let Err(error) = play(role, url, more) {
        say(&complaint(&error));
        return Some(ExitCode::FAILURE);
    }
    Some(ExitCode::SUCCESS)
}

/// Runs each line of stdin as a command, and prints one line as its answer.
pub fn talk(runtime: &Runtime, mut obey: impl AsyncFnMut(&[&str]) -> Result<String>) {
    for line in io::stdin().lines().map_while(io::Result::ok) {
        let words: Vec<&str> = line.split(' ').collect();
        let answer = runtime.block_on(obey(&words));
        say(&answer.unwrap_or_else(|error| complaint(&error)));
    }
}

/// Prints a line in one write.
pub fn say(line: &str) {
    io::stdout().write_all(format!("{line}\n").as_bytes()).unwrap();
}

pub fn complaint(error: &Error) -> String {
    format!("error {} {}", error.kind().as_str(), error.to_string().replace('\n', " "))
}

/// The CPU time that a process has used, in ticks of 10 ms.
pub fn cpu_ticks(pid: u32) -> Outcome<u64> {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat"))?;
    let (_, fields) = stat.rsplit_once(')').ok_or("no stat")?;
    let fields: Vec<&str> = fields.split_whitespace().collect();
    Ok(fields[11].parse::<u64>()? + fields[12].parse::<u64>()?)
}
