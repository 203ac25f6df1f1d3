//! Alternating rounds: in each, every contestant of a question is measured once, so that noise hits all alike.

use std::{fmt::Display, time::Duration};

use serde::Serialize;
use tempfile::TempDir;

use crate::{
    Result,
    args::{Args, Build},
    stats::{Figure, Row},
    stdio,
    store::Store,
};

/// One benchmark and its contestants.
pub(crate) struct Question {
    name: &'static str,
    /// A short description.
    asks: &'static str,
    /// The contestant by which [`Question::add`] divides the others. It may be empty.
    baseline: &'static str,
    /// The default number of measurements of each contestant.
    rounds: u32,
    contestants: Vec<Contestant>,
    /// The skipped contestants, each with the reason.
    pub(crate) left_out: Vec<String>,
    /// Where the contestants keep their files; removed with the question.
    pub(crate) folder: TempDir,
}

/// A system that can be measured any number of times.
struct Contestant {
    line: Line,
    /// The contestants of the same setting by which its figures are divided.
    by: Vec<String>,
    run_once: Box<dyn FnMut() -> Result<Measurement>>,
}

/// The result of one measurement.
#[derive(Debug, Default)]
pub(crate) struct Measurement {
    figures: Vec<Figure>,
    /// Safety violations.
    violations: Vec<String>,
}

/// The figures of one contestant, or their ratios to those of another.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Line {
    /// The conditions, if the question has several.
    pub(crate) setting: String,
    pub(crate) contestant: String,
    /// The divisor, in a line of ratios.
    pub(crate) by: Option<String>,
    pub(crate) rows: Vec<Row>,
}

/// A question's answer.
#[derive(Debug, Default, Serialize)]
pub(crate) struct Outcome {
    pub(crate) question: &'static str,
    pub(crate) asks: &'static str,
    pub(crate) rounds: u32,
    pub(crate) lines: Vec<Line>,
    pub(crate) left_out: Vec<String>,
    pub(crate) violations: Vec<String>,
    pub(crate) failures: Vec<String>,
}

impl Question {
    /// A question of one round, without contestants yet.
    pub(crate) fn new(args: &Args, name: &'static str, asks: &'static str) -> Result<Self> {
        let (contestants, left_out, folder) = (Vec::new(), Vec::new(), args.fresh_folder()?);
        Ok(Self { name, asks, baseline: "", rounds: 1, contestants, left_out, folder })
    }

    /// Sets the baseline and the number of rounds.
    pub(crate) fn compared_with(self, baseline: &'static str, rounds: u32) -> Self {
        Self { baseline, rounds, ..self }
    }

    /// The builds that have this store. The others are noted as left out.
    pub(crate) fn builds_with(&mut self, store: Store, mut builds: Vec<Build>) -> Vec<Build> {
        for build in builds.extract_if(.., |build| !build.has(store)) {
            let why = format!("{} has no store `{}`", build.name("Cerrojo"), store.name());
            if !self.left_out.contains(&why) {
                self.left_out.push(why);
            }
        }
        builds
    }

    pub(crate) fn add<F>(&mut self, name: impl Display, run_once: F)
    where
        F: FnMut() -> Result<Measurement> + 'static,
    {
        self.add_in("", name, vec![self.baseline.to_owned()], run_once);
    }

    /// Adds a contestant whose figures are divided `by` those of others in the same setting.
    pub(crate) fn add_in<F>(
        &mut self,
        setting: impl Display,
        name: impl Display,
        by: Vec<String>,
        run_once: F,
    ) where
        F: FnMut() -> Result<Measurement> + 'static,
    {
        let (setting, contestant) = (setting.to_string(), name.to_string());
        let line = Line { setting, contestant, by: None, rows: Vec::new() };
        self.contestants.push(Contestant { line, by, run_once: Box::new(run_once) });
    }
}

impl Measurement {
    pub(crate) fn figure(
        mut self,
        name: &'static str,
        unit: &'static str,
        samples: Vec<f64>,
    ) -> Self {
        self.figures.push(Figure { name, unit, samples });
        self
    }

    pub(crate) fn violations(mut self, seen: Vec<String>) -> Self {
        self.violations.extend(seen);
        self
    }
}

impl Line {
    pub(crate) fn row(&self, figure: &str) -> Option<&Row> {
        self.rows.iter().find(|row| row.figure == figure)
    }

    fn take(&mut self, figure: Figure) {
        match self.rows.iter_mut().find(|row| row.figure == figure.name) {
            Some(row) => row.add(figure.samples),
            None => self.rows.extend(Row::first(figure)),
        }
    }

    fn divided_by(&self, other: &Self) -> Self {
        let rows = self.rows.iter().filter_map(|row| row.divided_by(other.row(row.figure)?));
        Self { by: Some(other.contestant.clone()), rows: rows.collect(), ..self.clone() }
    }
}

impl Outcome {
    pub(crate) fn is_good(&self) -> bool {
        self.violations.is_empty() && self.failures.is_empty()
    }

    fn measure(&mut self, Contestant { line, run_once, .. }: &mut Contestant) {
        let name = format!("{} {}", line.setting, line.contestant);
        let told = |what: &dyn Display| format!("{}: {what}", name.trim());
        match run_once() {
            Ok(Measurement { figures, violations }) => {
                self.violations.extend(violations.iter().map(|what| told(what)));
                figures.into_iter().for_each(|figure| line.take(figure));
            }
            // A failure that repeats is recorded once.
            Err(error) if self.failures.contains(&told(&error)) => {}
            Err(error) => self.failures.push(told(&error)),
        }
    }
}

/// Measures every contestant once a round. Every second round has the reverse order.
pub(crate) fn ask(mut question: Question, args: &Args) -> Result<Outcome> {
    let Question { name, asks, baseline, .. } = question;
    let contestants = &mut question.contestants;
    if let Some(wanted) = &args.contestants {
        contestants
            .retain(|one| one.line.contestant.contains(wanted) || one.line.contestant == baseline);
    }
    let (rounds, left_out) = (args.rounds.unwrap_or(question.rounds), question.left_out.clone());
    let mut outcome = Outcome { question: name, asks, rounds, left_out, ..Outcome::default() };
    for round in 1..=rounds {
        stdio::to_stderr(&format!("{name}: round {round} of {rounds}"))?;
        let mut order = Vec::from_iter(contestants.iter_mut());
        if round % 2 == 0 {
            order.reverse();
        }
        order.into_iter().for_each(|contestant| outcome.measure(contestant));
    }
    for setting in contestants.chunk_by(|one, next| one.line.setting == next.line.setting) {
        outcome.lines.extend(setting.iter().map(|one| one.line.clone()));
        for Contestant { line, by, .. } in setting {
            let others = setting.iter().map(|other| &other.line);
            let divisors =
                others.filter(|it| it.contestant != line.contestant && by.contains(&it.contestant));
            outcome.lines.extend(divisors.map(|other| line.divided_by(other)));
        }
    }
    outcome.lines.retain(|line| !line.rows.is_empty());
    Ok(outcome)
}

/// How long something is measured, in milliseconds; a quarter of it with `--quick`.
pub(crate) fn length(args: &Args, ms: u64) -> Duration {
    Duration::from_millis(if args.quick { ms / 4 } else { ms })
}

#[allow(
    clippy::disallowed_methods,
    reason = "no executor runs here; what is measured runs elsewhere"
)]
pub(crate) fn pause(length: Duration) {
    std::thread::sleep(length);
}

#[cfg(test)]
pub(crate) mod tests {
    use clap::Parser;

    use super::*;

    /// The answer to a question in which each contestant's speed grows by its step in each round. The first is the baseline.
    pub(crate) fn outcome(steps: &[(&'static str, f64)], options: &[&str]) -> Outcome {
        let args = Args::parse_from([&["bench"], options].concat());
        let mut question = Question::new(&args, "q", "?").unwrap().compared_with(steps[0].0, 3);
        for &(name, step) in steps {
            let mut last = 0.0;
            question.add(name, move || {
                last += step;
                let lost = (step == 0.0).then(|| "an update was lost".to_owned());
                let measurement = Measurement::default().violations(Vec::from_iter(lost));
                if step < 0.0 {
                    Err("it broke".into())
                } else {
                    Ok(measurement.figure("speed", "1/s", vec![last]))
                }
            });
        }
        ask(question, &args).unwrap()
    }

    #[test]
    fn ratios_are_of_the_same_round() {
        let lines = outcome(&[("slow", 1.0), ("fast", 4.0)], &[]).lines;
        let rounds = Vec::from_iter(lines.iter().map(|line| line.rows[0].rounds.clone()));
        assert_eq!(rounds, [[1.0, 2.0, 3.0], [4.0, 8.0, 12.0], [4.0; 3]]);
    }

    #[test]
    fn a_violation_or_a_failure_is_not_good() {
        let is_good = |step| outcome(&[("one", step)], &[]).is_good();
        assert_eq!([1.0, 0.0, -1.0].map(is_good), [true, false, false]);
    }

    #[test]
    fn the_command_line_chooses_contestants_and_rounds() {
        let options = ["--rounds", "1", "--contestants", "c"];
        let outcome = outcome(&[("a", 1.0), ("b", 1.0), ("c", 1.0)], &options);
        let names = Vec::from_iter(outcome.lines.iter().map(|line| line.contestant.as_str()));
        assert_eq!((names, outcome.rounds), (vec!["a", "c", "c"], 1));
    }
}
