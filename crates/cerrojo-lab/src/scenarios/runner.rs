//! Runs cases, judges them, compares the verdicts with the expected ones, and prints the table at the end.

use std::{io, time::Duration};

use anstyle::Style;
use cerrojo::Instant;

use super::harness::{Attempt, Case, Halt, Plan, Play, Pool, Scenario, millis};
use crate::{
    interrupt,
    judge::{LIMIT, Progress, judge},
    report::Run,
    terminal::{self, BAD, BOLD, DIM, GOOD, OPEN, Plain},
    verdicts,
};

/// How often a case may start. Each start misses its timing only if the machine stalls within a few steps.
const ATTEMPTS_MAX: u32 = 5;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Ending {
    AsExpected,
    NotAsExpected,
    /// Every attempt missed its timing.
    NotDecided,
    /// A server or a client did not do as told.
    Failed,
    /// A program is missing.
    NotRun,
}

#[derive(Debug)]
pub(crate) struct Played {
    pub(crate) scenario: &'static Scenario,
    pub(crate) case: Case,
    pub(crate) ending: Ending,
    /// Set only if the case reached its last step.
    pub(crate) run: Option<Run>,
    /// The history file of `run`.
    pub(crate) history: Vec<u8>,
    took: Duration,
}

#[derive(Debug)]
pub(crate) struct Runner {
    ttl: Option<Duration>,
    seed: u64,
    pool: Pool,
    attempts: u64,
}

impl Runner {
    /// Without a `ttl`, each case has its own.
    pub(crate) fn new(ttl: Option<Duration>, seed: u64) -> Self {
        Self { ttl, seed, pool: Pool::default(), attempts: 0 }
    }

    /// Runs a case and prints its course. It fails only at an interrupt.
    pub(crate) fn play(&mut self, scenario: &'static Scenario, case: Case) -> io::Result<Played> {
        let (began, plan) = (Instant::now(), self.plan(scenario, case));
        let (ending, took) = (Ending::NotRun, Duration::ZERO);
        let mut played = Played { scenario, case, ending, run: None, history: Vec::new(), took };
        if let Some(advice) = scenario.missing(&case) {
            terminal::line(format_args!("{BOLD}{}{BOLD:#}", plan.title));
            terminal::line(format_args!("{OPEN}Not run:{OPEN:#} {advice}\n"));
            return Ok(played);
        }
        played.ending = self.attempt_until_timed(&plan, &mut played)?;
        terminal::repeat(&plan.command);
        terminal::line("");
        Ok(Played { took: Instant::now().since(began), ..played })
    }

    fn plan(&self, scenario: &Scenario, case: Case) -> Plan {
        let (name, options, seed) = (scenario.name, case.options(), self.seed);
        let given = self.ttl.map(|ttl| format!(" --ttl {}ms", millis(ttl))).unwrap_or_default();
        let command = format!("cerrojo-lab run {name} {options}{given} --seed {seed}");
        let ttl = self.ttl.unwrap_or_else(|| (scenario.ttl)(&case));
        Plan { case, ttl, seed, title: case.title(name), command }
    }

    fn attempt_until_timed(&mut self, plan: &Plan, played: &mut Played) -> io::Result<Ending> {
        let mut number = 1;
        loop {
            self.attempts += 1;
            let attempt = Attempt::new(plan, &self.pool, self.attempts);
            let result = (played.scenario.play)(&attempt).and_then(|()| conclude(&attempt, played));
            interrupt::check()?;
            let ending = match result {
                Ok(ending) => ending,
                Err(Halt::Missed(why)) if number < ATTEMPTS_MAX => {
                    number += 1;
                    start_again(&attempt, &why, number);
                    continue;
                }
                Err(halt) => give_up(halt),
            };
            if ending != Ending::AsExpected {
                keep(attempt);
            }
            return Ok(ending);
        }
    }
}

fn start_again(attempt: &Attempt<'_>, why: &str, number: u32) {
    terminal::line(format_args!(
        "{OPEN}The timing was missed:{OPEN:#} {}. Starting again, attempt {number} of {ATTEMPTS_MAX}.\n",
        Plain(why)
    ));
    attempt.discard_servers();
}

fn give_up(halt: Halt) -> Ending {
    match halt {
        Halt::Missed(why) => {
            terminal::line(format_args!(
                "{OPEN}Not decided:{OPEN:#} {}. All {ATTEMPTS_MAX} attempts missed their timing; try a longer --ttl.",
                Plain(&why)
            ));
            Ending::NotDecided
        }
        Halt::Failed(error) => {
            terminal::error(error);
            Ending::Failed
        }
    }
}

fn keep(attempt: Attempt<'_>) {
    if let Some(folder) = attempt.keep() {
        let folder = folder.display().to_string();
        terminal::line(format_args!("The history and the logs are in {}", Plain(&folder)));
    }
}

fn conclude(attempt: &Attempt<'_>, played: &mut Played) -> Play<Ending> {
    let stage = attempt.stage().ok_or_else(|| io::Error::other("the case has no history"))?;
    let (history, expected) = (stage.read()?, attempt.expected());
    let judgement = judge(&history, LIMIT);
    // The scenarios force faults that no bound covers.
    let progress = Progress::default();
    terminal::verdicts(&history, &verdicts::all(&judgement, &progress));
    let facts: Vec<_> = expected.fence_fact(&history).into_iter().chain(attempt.facts()).collect();
    let differences = expected.differences(&judgement, &facts);
    let (ending, style, words, reasons) = if differences.is_empty() {
        (Ending::AsExpected, GOOD, "As expected", facts.into_iter().map(|fact| fact.text).collect())
    } else {
        (Ending::NotAsExpected, BAD, "Not as expected", differences)
    };
    let reasons =
        if reasons.is_empty() { String::new() } else { format!(": {}", reasons.join("; ")) };
    terminal::line(format_args!("{style}{words}{style:#}{reasons}."));
    played.history = std::fs::read(stage.history().path())?;
    played.run =
        Some(Run { history, judgement, progress, conclusion: Some(format!("{words}{reasons}.")) });
    Ok(ending)
}

type Row = [(String, Style); 9];

const HEADS: [&str; 9] =
    ["scenario", "lock", "variant", "fence", "service", "belief", "resource", "result", "time"];

const ENDINGS: [Ending; 5] =
    [Ending::AsExpected, Ending::NotAsExpected, Ending::NotDecided, Ending::Failed, Ending::NotRun];

pub(crate) fn summarize(all: &[Played], took: Duration) {
    let heads = HEADS.map(|head| (head.to_owned(), BOLD));
    let rows: Vec<_> = [heads].into_iter().chain(all.iter().map(row)).collect();
    let widths = rows.iter().fold([0; 9], widen);
    for row in &rows {
        let cell = |((text, style), width): (&(String, Style), usize)| {
            format!("{style}{text}{style:#}{:1$}", "", width - text.len() + 2)
        };
        terminal::line(row.iter().zip(widths).map(cell).collect::<String>().trim_end());
    }
    let count = |ending| {
        let count = all.iter().filter(|played| played.ending == ending).count();
        (count > 0).then(|| format!("{count} {}", words(ending).0))
    };
    let counts: Vec<_> = ENDINGS.into_iter().filter_map(count).collect();
    let cases = if all.len() == 1 { "case" } else { "cases" };
    terminal::line(format_args!(
        "\n{} {cases} in {}: {}.",
        all.len(),
        time(took),
        counts.join(", ")
    ));
}

fn widen(mut widths: [usize; 9], row: &Row) -> [usize; 9] {
    widths.iter_mut().zip(row).for_each(|(width, (text, _))| *width = text.len().max(*width));
    widths
}

fn row(played: &Played) -> Row {
    let Played { scenario, case, ending, run, took, .. } = played;
    let (plain, none) = (|text: &str| (text.to_owned(), Style::new()), || ("-".to_owned(), DIM));
    let [service, belief, resource] = match run {
        Some(run) => run
            .judgement
            .verdicts()
            .map(|(_, verdict)| (verdict.ruling().to_string(), terminal::style(verdict.ruling()))),
        None => [none(), none(), none()],
    };
    let fence = case.lock.is_fenced().then_some(if case.has_fence { "yes" } else { "no" });
    let (result, style) = words(*ending);
    [
        plain(scenario.name),
        plain(&case.lock.to_string()),
        case.variant.map_or_else(none, plain),
        fence.map_or_else(none, plain),
        service,
        belief,
        resource,
        (result.to_owned(), style),
        (time(*took), DIM),
    ]
}

fn words(ending: Ending) -> (&'static str, Style) {
    match ending {
        Ending::AsExpected => ("as expected", GOOD),
        Ending::NotAsExpected => ("not as expected", BAD),
        Ending::NotDecided => ("not decided", OPEN),
        Ending::Failed => ("failed", BAD),
        Ending::NotRun => ("not run", OPEN),
    }
}

fn time(length: Duration) -> String {
    format!("{:.1} s", length.as_secs_f64())
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::{
        scenarios::harness::{Expected, SHORT_TTL, missed},
        servers::Kind,
    };

    const fn scenario(play: fn(&Attempt<'_>) -> Play) -> Scenario {
        Scenario {
            name: "example",
            sentence: "",
            cases: Vec::new,
            ttl: |_| SHORT_TTL,
            programs: &[],
            play,
        }
    }

    fn play(scenario: &'static Scenario) -> (Played, u64) {
        let mut runner = Runner::new(None, 0);
        (runner.play(scenario, Case::new(Kind::Local, Expected::SAFE)).unwrap(), runner.attempts)
    }

    #[test]
    fn a_case_that_shows_nothing_is_not_as_expected_and_keeps_its_folder() {
        static EMPTY: Scenario = scenario(|attempt| {
            let scene = attempt.begin(&[""; 0], &[])?;
            Ok(scene.step(scene.stage.folder().display().to_string())?)
        });
        let (played, attempts) = play(&EMPTY);
        assert_eq!((played.ending, attempts), (Ending::NotAsExpected, 1));
        let folder = &played.run.unwrap().history.steps[0].text;
        fs::remove_dir_all(folder.replace("lab-run-", "cerrojo-lab-")).unwrap();
    }

    #[test]
    fn a_missed_timing_is_tried_again_but_never_passes() {
        static LATE: Scenario = scenario(|_| missed("too late"));
        let (played, attempts) = play(&LATE);
        assert_eq!((played.ending, attempts), (Ending::NotDecided, ATTEMPTS_MAX.into()));
    }
}
