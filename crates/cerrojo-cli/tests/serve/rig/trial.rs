//! Makes trials of functions, and bounds their waits.

use std::{
    any::type_name_of_val,
    thread,
    time::{Duration, Instant},
};

use cerrojo_testbed::need;
use cerrojo_trials::{LONG, rounds};
use libtest_mimic::Trial;

/// A trial that is called what its function is called.
pub(crate) fn trial(proof: impl FnOnce() + Send + 'static) -> Trial {
    Trial::test(type_name_of_val(&proof).trim_start_matches("serve::"), || {
        proof();
        Ok(())
    })
}

/// One that is ignored if one of the programs is not installed.
pub(crate) fn needing(programs: &[&str], proof: impl FnOnce() + Send + 'static) -> Trial {
    trial(proof).with_ignored_flag(programs.iter().any(|program| need(program).is_ignored()))
}

/// The trials that only the long form has.
pub(crate) fn long<const N: usize>(trials: [Trial; N]) -> Vec<Trial> {
    rounds(Vec::new(), trials.into())
}

/// Looks again and again until it is so.
#[track_caller]
pub(crate) fn until(what: &str, mut is_so: impl FnMut() -> bool) {
    let start = Instant::now();
    loop {
        // Read before the look, so that a stall cannot fail the last one.
        let is_late = start.elapsed() > LONG;
        if is_so() {
            return;
        }
        assert!(!is_late, "not within {LONG:?}: {what}");
        thread::sleep((start.elapsed() / 8).clamp(Duration::from_millis(5), PAUSE_MAX));
    }
}

const PAUSE_MAX: Duration = Duration::from_millis(200);
