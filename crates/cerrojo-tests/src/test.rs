//! Turns async functions into tests, and runs them in groups as the `main` of a test program.

use std::{future::Future, io, process::ExitCode, sync::Arc, time::Duration};

use cerrojo::clock;
use cerrojo_testbed::{Shared, need};
use libtest_mimic::{Arguments, Failed, Trial};

use crate::admission::Admission;

/// The time limit of every test.
const TEST_LIMIT: Duration = Duration::from_secs(600);

pub type Outcome<T = ()> = std::result::Result<T, Failed>;

pub fn test<F: Future<Output = Outcome>>(
    name: &str,
    proof: impl FnOnce() -> F + Send + 'static,
) -> Trial {
    Trial::test(name, move || {
        let _admission = Admission::wait();
        runtime().block_on(bounded(proof()))
    })
}

/// A test on shared servers. The first such test starts them.
pub fn test_on<S: Send + Sync + 'static, W: Future<Output = Outcome>>(
    servers: &Arc<Shared<S>>,
    name: &str,
    start: fn() -> io::Result<S>,
    proof: impl FnOnce(Arc<S>) -> W + Send + 'static,
) -> Trial {
    let servers = Arc::clone(servers);
    Trial::test(name, move || {
        let running = servers.get_or_start(start)?;
        let _admission = Admission::wait();
        runtime().block_on(bounded(proof(running)))
    })
}

pub async fn bounded(proof: impl Future<Output = Outcome>) -> Outcome {
    clock::within(TEST_LIMIT, proof).await?
}

/// A runtime whose keepers run while the test itself blocks.
pub fn runtime() -> tokio::runtime::Runtime {
    tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap()
}

/// Whether `cargo xtask long` runs this program.
pub fn is_long() -> bool {
    std::env::var_os("CERROJO_TEST_LONG").is_some()
}

/// How many rounds: the short form, or the long one with `CERROJO_TEST_LONG`.
pub fn rounds<T>(short: T, long: T) -> T {
    if is_long() { long } else { short }
}

/// Makes a list of tests that are named after their functions. `make` gets each name and function.
#[macro_export]
macro_rules! named {
    (|$text:ident, $proof:ident| $make:expr; $($module:ident :: $name:ident,)*) => {
        vec![$({
            let ($text, $proof) = (stringify!($name), $module::$name);
            $make
        }),*]
    };
}

/// How many tests that mostly wait run at once. While the machine is overloaded, `admission.rs` holds further ones back.
const WAITING_AT_ONCE: usize = 16;
/// Parts of the names of tests with a thousand tasks or 16 processes. In any group, each of them runs alone.
const CROWDS: &[&str] = &["a_thousand_", "_16_processes_"];
/// Part of the name of the conformance case that waits longest. It starts first.
const LONGEST: &str = "_20_ttls";

/// A group of tests. They are listed as `[group] name`, and the filter `[group]` selects them.
pub struct Group {
    tests: Vec<Trial>,
    /// `None` for tests that mostly wait.
    at_once: Option<usize>,
}

impl Group {
    /// Tests that mostly wait. All such groups of a program share one pool of threads, so none waits for another's slowest test.
    pub fn waiting(name: &str, tests: impl IntoIterator<Item = Trial>) -> Self {
        let tests = tests.into_iter().map(|test| test.with_kind(name)).collect();
        Self { tests, at_once: None }
    }

    /// Tests that keep the processor busy. Nothing else of the program runs beside them.
    pub fn busy(name: &str, tests: impl IntoIterator<Item = Trial>, at_once: usize) -> Self {
        Self { at_once: Some(at_once), ..Self::waiting(name, tests) }
    }

    /// Marks all tests as ignored if `program` is not installed.
    #[must_use]
    pub fn needs(self, program: &str) -> Self {
        Self { tests: needing(&[program], self.tests), ..self }
    }
}

/// Marks the tests as ignored if one of the programs is not installed.
pub(crate) fn needing(programs: &[&str], tests: Vec<Trial>) -> Vec<Trial> {
    if !programs.iter().any(|program| need(program).is_ignored()) {
        return tests;
    }
    tests.into_iter().map(|test| test.with_ignored_flag(true)).collect()
}

/// Runs the selected tests: those that wait start in the given order, and then the busy groups follow one by one.
pub fn run(groups: impl IntoIterator<Item = Group>) -> ExitCode {
    run_for_stores(groups, 1)
}

/// As [`run`], for a program that tests several stores. Each store enlarges the pool of threads.
pub(crate) fn run_for_stores(groups: impl IntoIterator<Item = Group>, stores: usize) -> ExitCode {
    let arguments = Arguments::from_args();
    let mut batches = batches(groups, stores * WAITING_AT_ONCE);
    batches.retain(|(tests, _)| tests.iter().any(|test| !arguments.is_filtered_out(test)));
    if batches.is_empty() {
        return libtest_mimic::run(&arguments, Vec::new()).exit_code();
    }
    let mut code = ExitCode::SUCCESS;
    for (tests, at_once) in batches {
        let test_threads = arguments.test_threads.or(Some(at_once));
        let conclusion =
            libtest_mimic::run(&Arguments { test_threads, ..arguments.clone() }, tests);
        if conclusion.has_failed() {
            code = conclusion.exit_code();
        }
    }
    code
}

/// The tests that run together, and how many of them at once.
fn batches(groups: impl IntoIterator<Item = Group>, pool: usize) -> Vec<(Vec<Trial>, usize)> {
    let (mut waiting, mut busy) = (Vec::new(), Vec::new());
    for Group { tests, at_once } in groups {
        match at_once {
            None => waiting.extend(tests),
            Some(at_once) => busy.push((tests, at_once)),
        }
    }
    let is_crowd = |test: &Trial| CROWDS.iter().any(|word| test.name().contains(word));
    let (crowds, mut waiting): (Vec<_>, Vec<_>) = waiting.into_iter().partition(is_crowd);
    waiting.sort_by_key(|test| !test.name().contains(LONGEST));
    [(waiting, pool), (crowds, 1)].into_iter().chain(busy).collect()
}
