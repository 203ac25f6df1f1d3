//! Runs test programs side by side, and then retries each failed test once, alone.
//!
//! On a busy machine a correct test may fail. A test that passes its retry counts as passed and is listed: it shows a race in the test or in the
//! product, whose cause has to be found. A test that fails twice has failed.

use std::{
    io::{self, PipeReader},
    process::{Child, Command, ExitStatus},
    time::Duration,
};

use crate::{
    process::{self, Outcome},
    programs::Program,
    report::{self, Failure, Report},
    schedule,
    steps::now,
};

/// With more failures than that something is broken, and retries tell nothing.
const RETRIES_MAX: usize = 20;
/// The exit code of a test program in which tests failed.
const TESTS_FAILED: i32 = 101;

/// A program that has ended.
struct Run {
    program: Program,
    status: ExitStatus,
    report: Report,
    took: Duration,
}

/// Programs that have ended, before any retry.
pub(crate) struct Runs(Vec<Run>);

/// Runs the programs and prints the time of each. One that runs no test has failed.
pub(crate) fn run(programs: &[Program]) -> Outcome {
    let runs = Runs::of(programs, schedule::jobs()?)?;
    let idle = runs.0.iter().find(|run| !run.has_run_a_test()).map(|run| run.program.name.clone());
    runs.conclude().and(idle.map_or(Ok(()), |name| Err(format!("{name} has run no test"))))
}

impl Runs {
    /// Runs the programs, `jobs` at a time.
    pub(crate) fn of(programs: &[Program], jobs: usize) -> Result<Self, String> {
        let runs = schedule::side_by_side(programs, jobs, |each| Run::of(each, &each.args));
        runs.into_iter().collect::<Result<_, _>>().map(Self)
    }

    pub(crate) fn add(&mut self, others: Self) {
        self.0.extend(others.0);
    }

    pub(crate) fn have_run_a_test(&self) -> bool {
        self.0.iter().any(Run::has_run_a_test)
    }

    /// Retries what failed, and prints the time of each program.
    pub(crate) fn conclude(mut self) -> Outcome {
        self.0.sort_by_key(|run| run.took);
        let (outcome, summary) = retry(&self.0)?;
        println!("\n{}\n{summary}", self.0.iter().map(Run::row).collect::<String>());
        outcome
    }
}

/// Returns the outcome of all runs, and a summary of their failures.
fn retry(runs: &[Run]) -> Result<(Outcome, String), String> {
    let failed = || runs.iter().filter(|run| !run.status.success());
    let count: usize = failed().map(|run| run.report.failures.len()).sum();
    let mut outcome = match failed().find(|run| !run.names_its_failures()) {
        Some(run) => Err(format!("{} broke off: {}", run.program.name, run.status)),
        None if count > RETRIES_MAX => Err(format!("{count} tests failed")),
        None => Ok(()),
    };
    let (may_retry, mut summary) = (outcome.is_ok(), String::new());
    for Run { program, report, .. } in failed() {
        for Failure { name, excerpt } in report.failures.iter().take(RETRIES_MAX) {
            let verdict = if !may_retry {
                "failed"
            } else if passes_alone(program, name)? {
                "passed only alone"
            } else {
                outcome = Err(format!("{name} failed twice"));
                "failed twice"
            };
            summary += &format!("{verdict}: {name} ({})\n", program.name);
            summary.extend(excerpt.iter().map(|line| format!("  {line}\n")));
        }
    }
    Ok((outcome, summary))
}

fn passes_alone(program: &Program, test: &str) -> Result<bool, String> {
    let run = Run::of(program, &["--exact".to_owned(), test.to_owned()])?;
    Ok(run.status.success() && run.report.passed > 0)
}

impl Run {
    fn has_run_a_test(&self) -> bool {
        self.report.passed > 0 || !self.report.failures.is_empty()
    }

    /// Runs the program, and prints each line of its output behind its name.
    fn of(program: &Program, args: &[String]) -> Result<Self, String> {
        let (name, mut command, began) = (&program.name, program.command(), now());
        println!("{name} | $ {}", process::spelled(command.args(args)));
        let failed = |error: io::Error| format!("{name}: {error}");
        let (mut child, output) = start(&mut command).map_err(failed)?;
        let report = report::read(output, |line| println!("{name} | {line}")).map_err(failed)?;
        let status = child.wait().map_err(failed)?;
        Ok(Self { program: program.clone(), status, report, took: began.elapsed() })
    }

    /// False if the program was killed or ended early: then some tests have not run.
    fn names_its_failures(&self) -> bool {
        self.status.code() == Some(TESTS_FAILED)
            && self.report.is_complete()
            && !self.report.failures.is_empty()
    }

    fn row(&self) -> String {
        let (name, seconds, passed) =
            (&self.program.name, self.took.as_secs_f64(), self.report.passed);
        let rest = if self.status.success() { "" } else { ", not all: see below" };
        let ignored = match self.report.ignored {
            0 => String::new(),
            count => format!(", {count} ignored"),
        };
        format!("{name:<44} {seconds:>8.1} s  {passed} passed{ignored}{rest}\n")
    }
}

/// Starts the program with one pipe for stdout and stderr, so that their lines stay in order.
fn start(command: &mut Command) -> io::Result<(Child, PipeReader)> {
    let (output, input) = io::pipe()?;
    let child = command.stdout(input.try_clone()?).stderr(input).spawn()?;
    // The ends that the command keeps would hold the pipe open.
    command.stdout(std::process::Stdio::inherit()).stderr(std::process::Stdio::inherit());
    Ok((child, output))
}

#[cfg(test)]
mod tests {
    use std::{fs, path::Path};

    use super::*;
    use crate::report::tests::OUTPUT;

    const PASSES: &str =
        "test \"$*\" = '--exact two' && echo 'test result: ok. 1 passed; 0 failed'";

    /// Runs a program that prints `output` and ends by `end`; a retry runs the script `again`.
    fn tried(output: &str, end: &str, again: &str) -> (Outcome, String) {
        let folder = tempfile::tempdir().unwrap();
        retry(&[Run::of(&scripted(folder.path(), output, end, again), &[]).unwrap()]).unwrap()
    }

    fn scripted(folder: &Path, output: &str, end: &str, again: &str) -> Program {
        let (source, script) = (folder.join("source"), folder.join("script"));
        fs::write(
            &source,
            format!(
                "#!/bin/sh\nif [ $# = 0 ]; then\ncat <<'END'\n{output}END\n{end}\nfi\n{again}\n"
            ),
        )
        .unwrap();
        // A file that this process has written may still be open in another test's child, and then cannot be executed.
        process::run(Command::new("install").arg(source).arg(&script)).unwrap();
        Program {
            name: "a".to_owned(),
            executable: Some(script),
            folder: process::root(),
            ..Program::default()
        }
    }

    #[test]
    fn a_test_that_fails_once_passes_and_is_listed() {
        let summary = "passed only alone: two (a)\n  assertion failed\n  somewhere\n";
        assert_eq!(tried(OUTPUT, "exit 101", PASSES), (Ok(()), summary.to_owned()));
    }

    #[test]
    fn a_test_whose_retry_fails_or_runs_nothing_has_failed() {
        for again in ["exit 101", "echo 'test result: ok. 0 passed; 0 failed'"] {
            let (outcome, summary) = tried(OUTPUT, "exit 101", again);
            assert!(outcome.is_err() && summary.starts_with("failed twice: two"), "{summary}");
        }
    }

    #[test]
    fn a_program_that_passes_no_test_has_failed() {
        let program = Program {
            executable: Some("true".into()),
            folder: process::root(),
            ..Program::default()
        };
        assert!(run(&[program]).unwrap_err().contains("has run no test"));
    }

    #[test]
    fn a_program_whose_only_test_passes_its_retry_has_passed() {
        let (folder, output) =
            (tempfile::tempdir().unwrap(), OUTPUT.replace("1 passed", "0 passed"));
        assert_ne!(output, OUTPUT);
        assert_eq!(run(&[scripted(folder.path(), &output, "exit 101", PASSES)]), Ok(()));
    }

    #[test]
    fn no_retry_hides_a_program_that_broke_off() {
        let unfinished = format!("{OUTPUT}running 3 tests\n");
        let unnamed = OUTPUT.replace("1 failed", "2 failed");
        for (output, end) in [
            ("", "exit 101"),
            (OUTPUT, "kill -9 $$"),
            (&unfinished, "exit 101"),
            (&unnamed, "exit 101"),
        ] {
            assert!(tried(output, end, PASSES).0.unwrap_err().contains("broke off"), "{output}");
        }
    }
}
