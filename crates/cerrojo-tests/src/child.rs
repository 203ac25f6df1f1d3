//! Child processes of tests: this program again, which says a line for each thing that it has done.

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

/// Starts this program again for this part, and waits until it has connected.
pub fn opened(words: &[&str]) -> Outcome<Process> {
    is_open(Process::again([CHILD].iter().chain(words))?)
}

/// The same with this wall clock.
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

/// Plays a child's part, if this process is one.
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

/// Does what it is told, line by line, until its input ends; what it says to each is a line too.
pub fn talk(runtime: &Runtime, mut obey: impl AsyncFnMut(&[&str]) -> Result<String>) {
    for line in io::stdin().lines().map_while(io::Result::ok) {
        let words: Vec<&str> = line.split(' ').collect();
        let answer = runtime.block_on(obey(&words));
        say(&answer.unwrap_or_else(|error| complaint(&error)));
    }
}

/// One line, in one write.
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
