//! Runs tests, and tries each that failed once more, alone.
//!
//! On a busy machine a test may fail that is right. Such a one lands, and is listed: it is a race in the test or in the product, and its cause is to be
//! found. What fails twice has failed.

use std::{
    collections::HashMap,
    io::{self, BufRead, BufReader, PipeReader},
    process::{Child, Command},
};

use crate::{Outcome, process};

/// With more failures than that something is broken, and trying again tells nothing.
const AGAIN_MAX: usize = 20;
/// How many lines of a failure the summary repeats. Often only the end of a long log is kept.
const SAID_MAX: usize = 5;

/// One trial that failed.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Failed {
    /// How cargo selects its target: `-p cerrojo --test conformance`.
    target: String,
    name: String,
    /// The first lines of what it printed.
    said: Vec<String>,
}

/// What a run of cargo's tests has said so far.
#[derive(Debug, Default)]
struct Report {
    failed: Vec<Failed>,
    /// Names of the list that is being read; the target is told behind them.
    names: Vec<String>,
    is_list: bool,
    /// What the failed trials of this target have printed, by their names.
    said: Vec<(String, Vec<String>)>,
    is_saying: bool,
    /// Whether a target failed without saying by which trial: it was killed, or did not build.
    is_broken: bool,
    passed: usize,
}

/// Runs `command`, which is cargo's `test --no-fail-fast`, and tries what failed again by `again`, which is the same for all targets.
pub(crate) fn run(command: &mut Command, again: impl Fn() -> Command) -> Outcome {
    let (outcome, report) = watch(command)?;
    let Err(why) = outcome else { return Ok(()) };
    if report.is_broken || report.failed.is_empty() || report.failed.len() > AGAIN_MAX {
        return Err(why);
    }
    println!("\n{} failed; once more, each alone:", report.failed.len());
    let mut twice = vec![];
    for failed in &report.failed {
        if !passes_alone(again(), failed)? {
            twice.push(failed);
        }
    }
    println!("{}", summary(&report.failed, &twice));
    if twice.is_empty() { Ok(()) } else { Err(why) }
}

fn passes_alone(mut command: Command, failed: &Failed) -> Result<bool, String> {
    command.args(failed.target.split_whitespace()).args(["--", "--exact", &failed.name]);
    let (outcome, report) = watch(&mut command)?;
    Ok(outcome.is_ok() && report.passed > 0)
}

fn summary(all: &[Failed], twice: &[&Failed]) -> String {
    let line = |failed: &Failed| {
        let how = if twice.contains(&failed) { "failed twice" } else { "passed only alone" };
        let said: String = failed.said.iter().map(|line| format!("  {line}\n")).collect();
        format!("{how}: {} ({})\n{said}", failed.name, failed.target)
    };
    all.iter().map(line).collect()
}

/// Runs it, its output going where ours goes, and reads along.
fn watch(command: &mut Command) -> Result<(Outcome, Report), String> {
    let spelled = process::spelled(command);
    println!("$ {spelled}");
    let failed = |error: &dyn std::fmt::Display| format!("`{spelled}`: {error}");
    let (mut child, output) = start(command).map_err(|e| failed(&e))?;
    let report = read(output, |line| print!("{line}")).map_err(|e| failed(&e))?;
    let status = child.wait().map_err(|e| failed(&e))?;
    Ok((if status.success() { Ok(()) } else { Err(failed(&status)) }, report))
}

/// Both of its outputs in one, so that they stay in order.
fn start(command: &mut Command) -> io::Result<(Child, PipeReader)> {
    let (output, input) = io::pipe()?;
    let child = command.stdout(input.try_clone()?).stderr(input).spawn()?;
    // The ends that the command keeps would hold the pipe open.
    command.stdout(std::process::Stdio::inherit()).stderr(std::process::Stdio::inherit());
    Ok((child, output))
}

fn read(output: impl io::Read, mut copy: impl FnMut(&str)) -> io::Result<Report> {
    let (mut report, mut output, mut line) = (Report::default(), BufReader::new(output), vec![]);
    while output.read_until(b'\n', &mut line)? > 0 {
        let text = String::from_utf8_lossy(&line);
        copy(&text);
        report.hear(text.trim_end());
        line.clear();
    }
    Ok(report)
}

impl Report {
    fn hear(&mut self, line: &str) {
        if line == "failures:" {
            // The last such list has the names alone; before it stands what they printed.
            (self.is_list, self.is_saying, self.names) = (true, false, vec![]);
        } else if let Some(name) = heading(line) {
            self.said.push((name.to_owned(), vec![]));
            self.is_saying = true;
        } else if let Some(result) = line.strip_prefix("test result: ") {
            self.is_list = false;
            self.passed += passed(result);
        } else if let Some((_, target)) = line.split_once("test failed, to rerun pass `") {
            self.conclude(target.trim_end_matches('`'));
        } else if let Some((_, said)) = self.said.last_mut().filter(|_| self.is_saying) {
            if !line.is_empty() && said.len() < SAID_MAX {
                said.push(line.trim_start().to_owned());
            }
        } else if let Some(name) = line.strip_prefix("    ").filter(|_| self.is_list) {
            self.names.push(name.to_owned());
        }
    }

    fn conclude(&mut self, target: &str) {
        self.is_broken |= self.names.is_empty();
        let mut said: HashMap<_, _> = self.said.drain(..).collect();
        for name in self.names.drain(..) {
            let said = said.remove(&name).unwrap_or_default();
            self.failed.push(Failed { target: target.to_owned(), name, said });
        }
    }
}

/// The name in `---- name stdout ----`, or in `---- name ----`.
fn heading(line: &str) -> Option<&str> {
    let name = line.strip_prefix("---- ")?.strip_suffix(" ----")?;
    Some(name.strip_suffix(" stdout").unwrap_or(name))
}

/// Of `ok. 3 passed; 0 failed; ...`.
fn passed(result: &str) -> usize {
    let words = result.split_once(". ").map_or(result, |(_, words)| words);
    words.split(' ').next().and_then(|number| number.parse().ok()).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    const OUTPUT: &str = "\
     Running tests/a.rs (target/debug/deps/a-1)
test one ... ok
test two ... FAILED

failures:

---- two stdout ----
    assertion failed
    somewhere

failures:
    two

test result: FAILED. 1 passed; 1 failed; 0 ignored; 0 measured; 0 filtered out; finished in 0.00s

error: test failed, to rerun pass `-p lib --test a`
test three ... ok

test result: ok. 1 passed; 0 failed; 0 ignored; 0 measured; 0 filtered out; finished in 0.00s

error: 1 target failed:
    `-p lib --test a`
";

    fn failed(name: &str) -> Failed {
        let said = ["assertion failed", "somewhere"].map(String::from).into();
        Failed { target: "-p lib --test a".to_owned(), name: name.to_owned(), said }
    }

    #[test]
    fn who_failed_is_read_and_all_is_passed_on() {
        let mut copy = String::new();
        let report = read(OUTPUT.as_bytes(), |line| copy.push_str(line)).unwrap();
        assert_eq!((report.failed, report.passed), (vec![failed("two")], 2));
        assert!(!report.is_broken && copy == OUTPUT);
    }

    #[test]
    fn a_target_that_dies_without_a_word_is_broken() {
        let output = "error: test failed, to rerun pass `-p lib --test a`\n";
        assert!(read(output.as_bytes(), |_| ()).unwrap().is_broken);
    }

    /// A run in which `two` fails, then what trying it again prints and how it exits.
    fn tried(again: &'static str) -> Outcome {
        let script = |text: &str| {
            let mut shell = Command::new("sh");
            shell.args(["-c", text, "sh"]);
            shell
        };
        let first = format!("cat <<'END'\n{OUTPUT}END\nexit 101");
        run(&mut script(&first), || script(again))
    }

    #[test]
    fn what_fails_once_passes_and_what_fails_twice_fails() {
        let ok = "test \"$*\" = '-p lib --test a -- --exact two' && echo 'test result: ok. 1 passed; 0 failed'";
        assert_eq!(tried(ok), Ok(()));
        tried("echo 'test result: ok. 0 passed; 0 failed'").unwrap_err();
        tried("exit 101").unwrap_err();
    }

    #[test]
    fn the_summary_says_which_passed_only_alone() {
        let all = [failed("one"), failed("two")];
        let said = summary(&all, &[&all[1]]);
        assert!(said.contains("passed only alone: one (-p lib --test a)\n"), "{said}");
        assert!(said.contains("  somewhere\nfailed twice: two"), "{said}");
    }
}
