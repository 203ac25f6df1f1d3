//! Reads from the output of a test program which tests failed.

use std::{
    collections::HashMap,
    io::{self, BufRead, BufReader},
};

/// How many lines of a failure the summary repeats. Often only the end of a long log is kept.
const EXCERPT_LINES: usize = 5;

/// One test that failed.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Failure {
    pub(crate) name: String,
    /// The first lines that it printed.
    pub(crate) excerpt: Vec<String>,
}

/// The results so far. A program prints one result for each of its groups.
#[derive(Debug, Default)]
pub(crate) struct Report {
    pub(crate) failures: Vec<Failure>,
    pub(crate) passed: usize,
    pub(crate) ignored: usize,
    /// The number of failures according to the results.
    failed: usize,
    section: Section,
    /// The names and the excerpts of this group's failures.
    names: Vec<String>,
    excerpts: HashMap<String, Vec<String>>,
}

#[derive(Debug, Default, PartialEq, Eq)]
enum Section {
    #[default]
    BetweenGroups,
    Running,
    OutputOf(String),
    Names,
}

/// Reads to the end, and hands each line to `copy`.
pub(crate) fn read(output: impl io::Read, mut copy: impl FnMut(&str)) -> io::Result<Report> {
    let (mut report, mut output, mut line) = (Report::default(), BufReader::new(output), vec![]);
    while output.read_until(b'\n', &mut line)? > 0 {
        let text = String::from_utf8_lossy(&line);
        copy(text.trim_end());
        report.add(text.trim_end());
        line.clear();
    }
    Ok(report)
}

impl Report {
    /// Whether the last group came to its end, and each failure has a name.
    pub(crate) fn is_complete(&self) -> bool {
        self.section == Section::BetweenGroups && self.failed == self.failures.len()
    }

    fn add(&mut self, line: &str) {
        if line == "failures:" {
            // The last such list has the names alone.
            (self.section, self.names) = (Section::Names, vec![]);
        } else if let Some(name) = heading(line) {
            self.section = Section::OutputOf(name.to_owned());
        } else if let Some(result) = line.strip_prefix("test result: ") {
            self.conclude(result);
        } else if let Section::OutputOf(name) = &self.section {
            let excerpt = self.excerpts.entry(name.clone()).or_default();
            if !line.is_empty() && excerpt.len() < EXCERPT_LINES {
                excerpt.push(line.trim_start().to_owned());
            }
        } else if self.section == Section::Names {
            self.names.extend(line.strip_prefix("    ").map(str::to_owned));
        } else if line.starts_with("running ") {
            self.section = Section::Running;
        }
    }

    fn conclude(&mut self, result: &str) {
        self.section = Section::BetweenGroups;
        self.passed += count(result, " passed").unwrap_or(0);
        self.ignored += count(result, " ignored").unwrap_or(0);
        self.failed += count(result, " failed").unwrap_or(0);
        for name in self.names.drain(..) {
            let excerpt = self.excerpts.remove(&name).unwrap_or_default();
            self.failures.push(Failure { name, excerpt });
        }
    }
}

/// The name in `---- name stdout ----`, or in `---- name ----`.
fn heading(line: &str) -> Option<&str> {
    let name = line.strip_prefix("---- ")?.strip_suffix(" ----")?;
    Some(name.strip_suffix(" stdout").unwrap_or(name))
}

/// The number before `word` in `ok. 3 passed; 0 failed; ...`.
fn count(result: &str, word: &str) -> Option<usize> {
    result.split_once(word)?.0.rsplit(' ').next()?.parse().ok()
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    pub(crate) const OUTPUT: &str = "\
running 2 tests
test one ... ok
test two ... FAILED

failures:

---- two stdout ----
    assertion failed
    somewhere

failures:
    two

test result: FAILED. 1 passed; 1 failed; 0 ignored; 0 measured; 0 filtered out; finished in 0.00s
";

    #[test]
    fn the_failures_of_all_groups_are_read_and_each_line_is_passed_on() {
        let (output, mut copy) =
            (OUTPUT.to_owned() + &OUTPUT.replace("two", "three"), String::new());
        let report = read(output.as_bytes(), |line| copy += &format!("{line}\n")).unwrap();
        assert!(report.is_complete() && copy == output);
        let failure = |name: &str| Failure {
            name: name.to_owned(),
            excerpt: ["assertion failed", "somewhere"].map(String::from).into(),
        };
        assert_eq!((report.failures, report.passed), (vec![failure("two"), failure("three")], 2));
    }
}
