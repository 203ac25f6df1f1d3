//! Groups of trials, and the `main` of a program that has several.

use std::process::ExitCode;

use cerrojo_testbed::need;
use libtest_mimic::{Arguments, Trial};

/// How many trials that mostly wait run at once. While the machine is overloaded, `admission.rs` holds further ones back.
const WAITING_AT_ONCE: usize = 16;
/// Parts of the names of trials with a thousand tasks or 16 processes. In any theme, each of them runs alone.
const CROWDS: &[&str] = &["a_thousand_", "_16_processes_"];
/// Part of the name of the conformance case that waits longest. It starts first.
const LONGEST: &str = "_20_ttls";

/// A group of trials. They are listed as `[theme] name`, and the filter `[theme]` selects them.
pub struct Theme {
    trials: Vec<Trial>,
    /// `None` for trials that mostly wait.
    at_once: Option<usize>,
}

impl Theme {
    /// Trials that mostly wait. All such themes of a program share one pool of threads, so none waits for another's slowest trial.
    pub fn waiting(name: &str, trials: impl IntoIterator<Item = Trial>) -> Self {
        let trials = trials.into_iter().map(|trial| trial.with_kind(name)).collect();
        Self { trials, at_once: None }
    }

    /// Trials that keep the processor busy. Nothing else of the program runs beside them.
    pub fn busy(name: &str, trials: impl IntoIterator<Item = Trial>, at_once: usize) -> Self {
        Self { at_once: Some(at_once), ..Self::waiting(name, trials) }
    }

    /// Marks all trials as ignored if `program` is not installed.
    #[must_use]
    pub fn needs(self, program: &str) -> Self {
        Self { trials: needing(&[program], self.trials), ..self }
    }
}

/// Marks the trials as ignored if one of the programs is not installed.
pub(crate) fn needing(programs: &[&str], trials: Vec<Trial>) -> Vec<Trial> {
    if !programs.iter().any(|program| need(program).is_ignored()) {
        return trials;
    }
    trials.into_iter().map(|trial| trial.with_ignored_flag(true)).collect()
}

/// Runs the selected trials: those that wait start in the given order, and then the busy themes follow one by one.
pub fn run(themes: impl IntoIterator<Item = Theme>) -> ExitCode {
    run_for_stores(themes, 1)
}

/// As [`run`], for a program that tests so many stores. Each adds to the pool.
pub(crate) fn run_for_stores(themes: impl IntoIterator<Item = Theme>, stores: usize) -> ExitCode {
    let arguments = Arguments::from_args();
    let mut batches = batches(themes, stores * WAITING_AT_ONCE);
    batches.retain(|(trials, _)| trials.iter().any(|trial| !arguments.is_filtered_out(trial)));
    if batches.is_empty() {
        return libtest_mimic::run(&arguments, Vec::new()).exit_code();
    }
    let mut code = ExitCode::SUCCESS;
    for (trials, at_once) in batches {
        let test_threads = arguments.test_threads.or(Some(at_once));
        let conclusion =
            libtest_mimic::run(&Arguments { test_threads, ..arguments.clone() }, trials);
        if conclusion.has_failed() {
            code = conclusion.exit_code();
        }
    }
    code
}

/// The trials that run together, and how many of them at once.
fn batches(themes: impl IntoIterator<Item = Theme>, pool: usize) -> Vec<(Vec<Trial>, usize)> {
    let (mut waiting, mut busy) = (Vec::new(), Vec::new());
    for Theme { trials, at_once } in themes {
        match at_once {
            None => waiting.extend(trials),
            Some(at_once) => busy.push((trials, at_once)),
        }
    }
    let is_crowd = |trial: &Trial| CROWDS.iter().any(|word| trial.name().contains(word));
    let (crowds, mut waiting): (Vec<_>, Vec<_>) = waiting.into_iter().partition(is_crowd);
    waiting.sort_by_key(|trial| !trial.name().contains(LONGEST));
    [(waiting, pool), (crowds, 1)].into_iter().chain(busy).collect()
}
