//! Interleaved rounds: in each, every contestant of a question is measured once, so that noise hits all alike.

use std::time::Duration;

use cerrojo_bench::peer::Peer;
use serde::Serialize;
use tempfile::TempDir;

use crate::{
    Result,
    aim::{Aim, AimResult, Bound},
    args::Args,
    stats::{Figure, Row, Spread},
    stdio,
};

/// One benchmark and its contestants.
pub(crate) struct Question {
    pub(crate) name: &'static str,
    /// A description in one sentence.
    pub(crate) asks: &'static str,
    /// The contestant that the others are compared with.
    pub(crate) baseline: String,
    /// The default number of measurements of each contestant.
    pub(crate) rounds: u32,
    pub(crate) contestants: Vec<Contestant>,
    pub(crate) aims: Vec<Aim>,
    /// The skipped contestants, each with the reason.
    pub(crate) left_out: Vec<String>,
    /// The report ends with one table of all figures.
    pub(crate) has_summary: bool,
    /// Where the contestants keep their files; removed with the question.
    pub(crate) folder: TempDir,
}

type Run = Box<dyn FnMut() -> Result<Measurement>>;

/// A system that can be measured any number of times.
pub(crate) struct Contestant {
    name: String,
    run_once: Run,
}

/// The result of one measurement.
#[derive(Debug, Default)]
pub(crate) struct Measurement {
    figures: Vec<Figure>,
    /// Safety violations.
    violations: Vec<String>,
}

/// A question's answer.
#[derive(Debug, Serialize)]
pub(crate) struct Outcome {
    pub(crate) question: &'static str,
    pub(crate) asks: &'static str,
    pub(crate) baseline: String,
    pub(crate) rounds: u32,
    pub(crate) lines: Vec<Row>,
    pub(crate) aims: Vec<AimResult>,
    pub(crate) left_out: Vec<String>,
    pub(crate) violations: Vec<String>,
    pub(crate) failures: Vec<String>,
    #[serde(skip)]
    pub(crate) has_summary: bool,
}

impl Question {
    /// A question without contestants yet.
    pub(crate) fn new(args: &Args, name: &'static str, asks: &'static str) -> Result<Self> {
        Ok(Self {
            name,
            asks,
            baseline: String::new(),
            rounds: 1,
            contestants: Vec::new(),
            aims: Vec::new(),
            left_out: Vec::new(),
            has_summary: false,
            folder: args.fresh_folder()?,
        })
    }

    /// Sets the baseline and the number of rounds.
    pub(crate) fn compared_with(mut self, baseline: &str, rounds: u32) -> Self {
        baseline.clone_into(&mut self.baseline);
        self.rounds = rounds;
        self
    }

    /// Adds the aim that our figure is so many times the baseline's.
    pub(crate) fn aiming_at(mut self, figure: &'static str, times: f64) -> Self {
        let aim = Aim::new(figure, Peer::Ours.name(), Bound::AtLeast(times));
        self.aims.push(aim.by(&self.baseline));
        self
    }

    pub(crate) fn add<F>(&mut self, name: impl Into<String>, run_once: F)
    where
        F: FnMut() -> Result<Measurement> + 'static,
    {
        self.contestants.push(Contestant { name: name.into(), run_once: Box::new(run_once) });
    }

    /// Applies `--contestants` and `--baseline`.
    fn fit(&mut self, args: &Args) {
        if let Some(other) = args.baseline.as_ref().filter(|name| self.has(name)) {
            self.baseline.clone_from(other);
        }
        if let Some(wanted) = &args.contestants {
            let baseline = &self.baseline;
            self.contestants.retain(|one| one.name.contains(wanted) || one.name == *baseline);
        }
    }

    fn has(&self, name: &str) -> bool {
        self.contestants.iter().any(|one| one.name == name)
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

impl Outcome {
    fn new(question: &Question, rounds: u32) -> Self {
        Self {
            question: question.name,
            asks: question.asks,
            baseline: question.baseline.clone(),
            rounds,
            lines: Vec::new(),
            aims: Vec::new(),
            left_out: question.left_out.clone(),
            violations: Vec::new(),
            failures: Vec::new(),
            has_summary: question.has_summary,
        }
    }

    pub(crate) fn is_good(&self) -> bool {
        self.violations.is_empty() && self.failures.is_empty()
    }

    fn take(&mut self, contestant: &str, measurement: Result<Measurement>) {
        match measurement {
            Err(error) => self.fail(format!("{contestant}: {error}")),
            Ok(measurement) => {
                let seen = measurement.violations.into_iter();
                self.violations.extend(seen.map(|what| format!("{contestant}: {what}")));
                for figure in measurement.figures {
                    self.take_figure(contestant, figure);
                }
            }
        }
    }

    /// A failure that repeats is recorded once.
    fn fail(&mut self, failure: String) {
        if !self.failures.contains(&failure) {
            self.failures.push(failure);
        }
    }

    fn take_figure(&mut self, contestant: &str, figure: Figure) {
        let Some(spread) = Spread::of(&figure.samples) else {
            return;
        };
        let same = |line: &&mut Row| line.figure == figure.name && line.contestant == contestant;
        if let Some(line) = self.lines.iter_mut().find(same) {
            line.add(&figure, spread);
        } else {
            self.lines.push(Row::first(contestant, figure, spread));
        }
    }

    fn compare(&mut self, aims: &[Aim]) {
        let is_base = |line: &&Row| line.contestant == self.baseline;
        let bases: Vec<_> = self.lines.iter().filter(is_base).cloned().collect();
        for line in &mut self.lines {
            let base = bases.iter().find(|base| base.figure == line.figure);
            line.ratio = base.and_then(|base| line.ratio_to(base));
        }
        self.aims = aims.iter().map(|aim| aim.evaluate(&self.lines)).collect();
    }
}

/// Measures every contestant once a round; each round starts with another one.
pub(crate) fn ask(mut question: Question, args: &Args) -> Result<Outcome> {
    question.fit(args);
    let rounds = args.rounds.unwrap_or(question.rounds);
    let mut outcome = Outcome::new(&question, rounds);
    for round in 1..=rounds {
        stdio::to_stderr(&format!("{}: round {round} of {rounds}", question.name))?;
        for contestant in &mut question.contestants {
            let measurement = (contestant.run_once)();
            outcome.take(&contestant.name, measurement);
        }
        let further = question.contestants.len().min(1);
        question.contestants.rotate_left(further);
    }
    outcome.compare(&question.aims);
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
mod tests {
    use clap::Parser;

    use super::*;

    fn counting(question: &mut Question, name: &'static str, step: f64) {
        let mut last = 0.0;
        question.add(name, move || {
            last += step;
            Ok(Measurement::default().figure("speed", "1/s", vec![last]))
        });
    }

    fn question(baseline: &str) -> Question {
        let args = Args::parse_from(["bench"]);
        Question::new(&args, "q", "?").unwrap().compared_with(baseline, 3)
    }

    fn asked(question: Question, line: &[&str]) -> Outcome {
        ask(question, &Args::parse_from([&["bench"], line].concat())).unwrap()
    }

    #[test]
    fn ratios_are_of_the_same_round() {
        let mut question = question("slow");
        counting(&mut question, "slow", 1.0);
        counting(&mut question, "fast", 4.0);
        let outcome = asked(question, &[]);
        let fast = outcome.lines.iter().find(|line| line.contestant == "fast").unwrap();
        assert_eq!(fast.rounds, [4.0, 8.0, 12.0]);
        let ratio = fast.ratio.unwrap();
        assert_eq!((ratio.min, ratio.median, ratio.max), (4.0, 4.0, 4.0));
    }

    #[test]
    fn an_aim_is_told_beside_what_was_measured() {
        let mut question = question("slow");
        counting(&mut question, "slow", 1.0);
        counting(&mut question, "fast", 4.0);
        let aim = || Aim::new("speed", "fast", Bound::AtLeast(3.0));
        question.aims = vec![aim(), aim().by("slow"), aim().by("nobody")];
        let result = asked(question, &[]).aims;
        assert_eq!(result[1].to_string(), "speed, fast by slow: at least 3");
        let medians: Vec<_> = result.iter().map(|result| Some(result.measured?.median)).collect();
        assert_eq!(medians, [Some(8.0), Some(4.0), None]);
    }

    #[test]
    fn a_violation_or_a_failure_is_not_good() {
        let mut lost = question("one");
        lost.add(
            "one",
            || Ok(Measurement::default().violations(vec!["an update was lost".into()])),
        );
        assert!(!asked(lost, &[]).is_good());
        let mut broken = question("one");
        broken.add("one", || Err("it broke".into()));
        assert!(!asked(broken, &[]).is_good());
    }

    #[test]
    fn the_command_line_chooses_contestants_and_baseline() {
        let mut question = question("a");
        for name in ["a", "b", "c"] {
            counting(&mut question, name, 1.0);
        }
        let outcome = asked(question, &["--rounds", "1", "--baseline", "b", "--contestants", "c"]);
        let names: Vec<_> = outcome.lines.iter().map(|line| line.contestant.as_str()).collect();
        assert_eq!((names, outcome.rounds), (vec!["b", "c"], 1));
    }
}
