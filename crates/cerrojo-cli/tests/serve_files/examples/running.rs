//! An example while it runs.

use std::{process::Command, time::Instant};

use cerrojo_testbed::Process;
use cerrojo_trials::LONG;

pub(crate) const HOLDING: &str = "holding with token ";
pub(crate) const LOST: &str = "lost the lock";

pub(crate) struct Running {
    pub(crate) process: Process,
    heard: Vec<String>,
}

impl Running {
    pub(crate) fn start(command: &mut Command) -> Self {
        Self { process: Process::spawn(command).unwrap(), heard: Vec::new() }
    }

    /// The next line that has one of these beginnings.
    #[track_caller]
    pub(crate) fn await_line(&mut self, beginnings: &[&str]) -> String {
        let start = Instant::now();
        loop {
            let Ok(line) = self.process.line(LONG.saturating_sub(start.elapsed())) else {
                panic!("no {beginnings:?} after {:#?}", self.heard);
            };
            self.heard.push(line.clone());
            // A loss comes at any time, also in the middle of a message from curl.
            let line = line[line.find(LOST).unwrap_or(0)..].to_owned();
            if beginnings.iter().any(|beginning| line.starts_with(beginning)) {
                return line;
            }
        }
    }

    /// Waits until the work starts, and returns its token.
    #[track_caller]
    pub(crate) fn holds(&mut self) -> u64 {
        self.await_line(&[HOLDING])[HOLDING.len()..].parse().unwrap()
    }

    /// It does one more step, and ends well.
    #[track_caller]
    pub(crate) fn finishes_with(mut self, token: u64) {
        let (code, said) = self.last_step();
        assert!(said.contains(&format!("wrote last with token {token}\n")), "{said}");
        assert!(code == Some(0) && !said.contains(LOST), "{code:?}: {said}");
    }

    /// It refuses one more step, and fails. Returns all that it said.
    #[track_caller]
    pub(crate) fn fails(mut self) -> String {
        let (code, said) = self.last_step();
        assert!(code == Some(1) && !said.contains("wrote"), "{code:?}: {said}");
        said
    }

    pub(crate) fn await_end(&mut self) {
        self.process.wait(LONG).unwrap();
    }

    fn last_step(&mut self) -> (Option<i32>, String) {
        // It may have ended.
        drop(self.process.say("last"));
        self.process.hang_up();
        let rest = self.process.rest(LONG);
        self.heard.extend(rest.unwrap_or_else(|error| panic!("{error}: {:#?}", self.heard)));
        (self.process.wait(LONG).unwrap().code(), self.heard.join("\n") + "\n")
    }
}
