//! Makes trials of functions.

use std::any::type_name_of_val;

use cerrojo_testbed::need;
use cerrojo_trials::rounds;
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
