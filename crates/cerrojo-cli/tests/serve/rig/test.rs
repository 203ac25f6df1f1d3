//! Makes tests of functions.

use std::any::type_name_of_val;

use cerrojo_testbed::need;
use cerrojo_tests::rounds;
use libtest_mimic::Trial;

/// A test that is called what its function is called.
pub(crate) fn test(proof: impl FnOnce() + Send + 'static) -> Trial {
    Trial::test(type_name_of_val(&proof).trim_start_matches("serve::"), || {
        proof();
        Ok(())
    })
}

/// One that is ignored if one of the programs is not installed.
pub(crate) fn needing(programs: &[&str], proof: impl FnOnce() + Send + 'static) -> Trial {
    test(proof).with_ignored_flag(programs.iter().any(|program| need(program).is_ignored()))
}

/// The tests that only the long form has.
pub(crate) fn long<const N: usize>(tests: [Trial; N]) -> Vec<Trial> {
    rounds(Vec::new(), tests.into())
}
