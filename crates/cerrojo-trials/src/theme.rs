//! Groups of trials, and the `main` of a program that has several.

use std::process::ExitCode;

use cerrojo_testbed::need;
use libtest_mimic::{Arguments, Trial};

/// Trials that run side by side. They are listed as `[theme] name`, and the filter `[theme]` selects them.
pub struct Theme {
    trials: Vec<Trial>,
    at_once: usize,
}

impl Theme {
    /// Most of a trial is waiting, so `at_once` may be well above the number of cores.
    pub fn new(name: &str, trials: impl IntoIterator<Item = Trial>, at_once: usize) -> Self {
        Self { trials: trials.into_iter().map(|trial| trial.with_kind(name)).collect(), at_once }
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

/// Runs the selected trials, one theme after the other. The servers of a theme stop before the next theme starts.
pub fn run(themes: impl IntoIterator<Item = Theme>) -> ExitCode {
    let arguments = Arguments::from_args();
    let is_selected =
        |theme: &Theme| theme.trials.iter().any(|trial| !arguments.is_filtered_out(trial));
    let selected: Vec<_> = themes.into_iter().filter(is_selected).collect();
    if selected.is_empty() {
        return libtest_mimic::run(&arguments, Vec::new()).exit_code();
    }
    let mut code = ExitCode::SUCCESS;
    for Theme { trials, at_once } in selected {
        let test_threads = arguments.test_threads.or(Some(at_once));
        let conclusion =
            libtest_mimic::run(&Arguments { test_threads, ..arguments.clone() }, trials);
        if conclusion.has_failed() {
            code = conclusion.exit_code();
        }
    }
    code
}
