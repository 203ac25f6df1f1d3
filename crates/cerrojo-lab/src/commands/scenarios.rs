//! `cerrojo-lab list`, `run` and `all`: the commands for scenarios.

use std::{
    io,
    path::{self, PathBuf},
    slice,
    time::Duration,
};

use cerrojo::Instant;
use clap::builder::{PossibleValue, PossibleValuesParser, TypedValueParser};

use super::{
    arguments::{self, Output},
    exit::{Exit, Failure},
};
use crate::{
    interrupt, report,
    scenarios::{
        Case, Ending, Filter, Lock, Played, Runner, SCENARIOS, Scenario, distinct, summarize,
    },
    terminal::{self, BOLD, DIM},
};

/// List the scenarios, with their kinds of lock and their variants
#[derive(Debug, clap::Args)]
pub(super) struct List {
    /// Print the arguments of `run` for each case, one case a line
    #[arg(long)]
    cases: bool,
}

impl List {
    pub(super) fn run(self) -> Exit {
        SCENARIOS.iter().for_each(if self.cases { print_cases } else { describe });
        Exit::Good
    }
}

fn describe(scenario: &Scenario) {
    let cases = (scenario.cases)();
    let locks = distinct(cases.iter().map(|case| case.lock.to_string()));
    let variants = distinct(cases.iter().filter_map(|case| case.variant));
    terminal::line(format_args!("{BOLD}{}{BOLD:#}\n  {}", scenario.name, scenario.sentence));
    terminal::line(format_args!("  {DIM}--lock{DIM:#} {}", locks.join(", ")));
    if !variants.is_empty() {
        terminal::line(format_args!("  {DIM}--variant{DIM:#} {}", variants.join(", ")));
    }
}

fn print_cases(scenario: &Scenario) {
    for case in (scenario.cases)() {
        terminal::line(format_args!("{} {}", scenario.name, case.options()));
    }
}

/// Force one scenario on real servers, and judge what happens
///
/// Without --lock, --variant and --fence it runs every case of the scenario.
#[derive(Debug, clap::Args)]
pub(super) struct Run {
    /// What to force
    #[arg(value_parser = scenario())]
    scenario: &'static Scenario,
    #[command(flatten)]
    cases: Cases,
}

impl Run {
    pub(super) fn run(self) -> Result<Exit, Failure> {
        self.cases.play(slice::from_ref(self.scenario), Table::OfSeveral)
    }
}

fn scenario() -> impl TypedValueParser<Value = &'static Scenario> {
    let value = |scenario: &Scenario| PossibleValue::new(scenario.name).help(scenario.sentence);
    let find = |name: String| SCENARIOS.iter().find(|it| it.name == name).ok_or("no such scenario");
    PossibleValuesParser::new(SCENARIOS.iter().map(value)).try_map(find)
}

/// Force every scenario, and print a table of the verdicts
#[derive(Debug, clap::Args)]
pub(super) struct All {
    #[command(flatten)]
    cases: Cases,
}

impl All {
    pub(super) fn run(self) -> Result<Exit, Failure> {
        self.cases.play(&SCENARIOS, Table::Always)
    }
}

#[derive(Debug, clap::Args)]
struct Cases {
    /// Only this kind of lock
    #[arg(long, value_name = "KIND")]
    lock: Option<Lock>,
    /// Only this variant; `list` names them
    #[arg(long, value_name = "NAME")]
    variant: Option<String>,
    /// Only cases in which the storage checks tokens
    #[arg(long, conflicts_with = "no_fence")]
    fence: bool,
    /// Only cases in which the storage does not check tokens
    #[arg(long)]
    no_fence: bool,
    /// From 1s to 30s [default: short where a lease must end, 30s where it must last]
    #[arg(long, value_name = "TIME", value_parser = arguments::ttl)]
    ttl: Option<Duration>,
    /// Chooses which nodes and clients are hit; 0 gives those of Kleppmann's article [default: random]
    #[arg(long, value_name = "NUMBER")]
    seed: Option<u64>,
    /// Also write one page with a picture of each case
    #[arg(long, value_name = "FILE")]
    html: Option<PathBuf>,
    /// Also write the picture; for a single case
    #[arg(long, value_name = "FILE")]
    svg: Option<PathBuf>,
    /// Also write the history; for a single case
    #[arg(long, value_name = "FILE")]
    history: Option<PathBuf>,
}

/// When the summary is printed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Table {
    Always,
    OfSeveral,
}

type Selected = [(&'static Scenario, Case)];

impl Cases {
    fn play(self, scenarios: &'static [Scenario], table: Table) -> Result<Exit, Failure> {
        interrupt::listen()?;
        let selected = self.filter().select(scenarios).map_err(Failure::bad_input)?;
        self.check_single(&selected)?;
        let files = self.open()?;
        self.check_programs(&selected)?;
        let (began, mut runner) =
            (Instant::now(), Runner::new(self.ttl, arguments::seed(self.seed)));
        let played = selected.into_iter().map(|(scenario, case)| runner.play(scenario, case));
        let played = played.collect::<io::Result<Vec<_>>>()?;
        if table == Table::Always || played.len() > 1 {
            summarize(&played, Instant::now().since(began));
        }
        let exit = exit(played.iter().map(|played| played.ending));
        save(files, played)?;
        Ok(exit)
    }

    fn filter(&self) -> Filter {
        let has_fence = (self.fence || self.no_fence).then_some(self.fence);
        Filter { lock: self.lock, variant: self.variant.clone(), has_fence }
    }

    fn check_single(&self, selected: &Selected) -> Result<(), Failure> {
        let option = self.svg.as_ref().map(|_| "--svg");
        let option = option.or(self.history.as_ref().map(|_| "--history"));
        let (Some(option), [(scenario, case), _, ..]) = (option, selected) else { return Ok(()) };
        Err(Failure::bad_input(format!(
            "{option} takes a single case, but {} are selected. Use --html, or choose one, such as:\n  cerrojo-lab run {} {}",
            selected.len(),
            scenario.name,
            case.options(),
        )))
    }

    /// Fails if `--lock` names a lock whose programs are missing.
    fn check_programs(&self, selected: &Selected) -> Result<(), Failure> {
        let missing = selected.iter().map(|(scenario, case)| scenario.missing(case));
        let advice = missing.collect::<Option<Vec<_>>>().and_then(|all| all.into_iter().next());
        match advice.filter(|_| self.lock.is_some()) {
            Some(message) => Err(Failure { exit: Exit::CannotRun, message }),
            None => Ok(()),
        }
    }

    /// Opens the files for the page, the picture and the history.
    fn open(&self) -> Result<[Option<Output>; 3], Failure> {
        let [html, svg, history] = [&self.html, &self.svg, &self.history].map(Option::as_deref);
        let files = [Output::open(html)?, Output::open(svg)?, Output::open(history)?];
        let paths = [html, svg, history].into_iter().flatten().map(path::absolute);
        let paths = paths.collect::<io::Result<Vec<_>>>()?;
        let is_taken_twice = |path: &PathBuf| {
            let files = files.iter().flatten().zip(&paths);
            files.filter(|(file, own)| *own == path || file.is(path)).count() > 1
        };
        if paths.iter().any(is_taken_twice) {
            return Err(Failure::bad_input(
                "--html, --svg and --history each need a file of their own",
            ));
        }
        Ok(files)
    }
}

fn save(files: [Option<Output>; 3], played: Vec<Played>) -> io::Result<()> {
    let finished = played.into_iter().filter_map(|played| Some((played.run?, played.history)));
    let (runs, histories): (Vec<_>, Vec<_>) = finished.unzip();
    let Some((run, lines)) = runs.first().zip(histories.first()) else {
        if files.iter().any(Option::is_some) {
            terminal::error("no case reached its end, so no file was written");
        }
        return Ok(());
    };
    let [html, svg, history] = files;
    html.map_or(Ok(()), |file| file.save_and_tell(report::page(&runs).as_bytes()))?;
    svg.map_or(Ok(()), |file| file.save_and_tell(report::picture(run).as_bytes()))?;
    history.map_or(Ok(()), |file| file.save_and_tell(lines))
}

/// The exit code for all cases. A case that went wrong outranks one that could not run.
fn exit(endings: impl Iterator<Item = Ending>) -> Exit {
    let ranked = |ending| match ending {
        Ending::AsExpected => (0, Exit::Good),
        Ending::NotDecided => (1, Exit::NotDecided),
        Ending::NotRun | Ending::Failed => (2, Exit::CannotRun),
        Ending::NotAsExpected => (3, Exit::Violated),
    };
    endings.map(ranked).max_by_key(|(rank, _)| *rank).map_or(Exit::NotDecided, |(_, exit)| exit)
}

#[cfg(test)]
mod tests {
    use super::{Ending::*, *};

    #[test]
    fn only_cases_that_all_went_as_expected_exit_with_zero() {
        let code = |endings: &[Ending]| exit(endings.iter().copied()) as u8;
        assert_eq!(code(&[AsExpected, AsExpected]), 0);
        assert_eq!(code(&[AsExpected, NotAsExpected, NotRun, NotDecided]), 1);
        assert_eq!(code(&[AsExpected, NotDecided]), 3);
        assert_eq!((code(&[AsExpected, NotRun]), code(&[Failed, AsExpected])), (4, 4));
    }
}
