//! The cases that run on each variant of a store, such as TLS, a pooler or another number of nodes.

use libtest_mimic::Trial;

/// Together these cases make every call of a backend, also from a second process and over a cut connection.
const CASES: &[&str] = &[
    "one_of_16_tries_is_granted",
    "a_refused_try_says_who_holds_it",
    "pages_of_the_list_have_no_gap_and_no_repeat",
    "hostile_names_are_locked_one_to_one",
    "a_waiter_enters_after_the_release",
    "a_waiter_enters_after_the_ttl_of_a_silent_holder_and_not_before",
    "waiters_are_listed_in_order_until_they_leave_or_enter",
    "a_process_enters_after_anothers_release",
    "renew_sets_the_ttl_anew",
    "a_detached_lease_is_resumed_anywhere_by_its_owner",
    "break_now_frees_at_once_and_the_holder_reads_lost",
    "a_lease_survives_a_short_outage",
    "tokens_increase_over_prunes",
    "passing_tasks_of_three_lockers_exclude_each_other_with_rising_tokens",
    "jobs_that_run_fail_or_die_are_skipped_with_one_read",
    "jobs_are_listed_by_name_and_are_no_locks",
    "shares_after_a_downgrade_admit_readers_and_no_writer",
    "shares_of_readers_overlap_and_exclude_a_writer",
    "shares_of_permits_reach_the_total_and_no_more",
];

/// Removes all other cases, and returns a line that says so.
pub(super) fn select(set_up: &str, tests: &mut Vec<Trial>) -> String {
    let before = tests.len();
    tests.retain(|test| CASES.contains(&case_of(test)));
    let count = before - tests.len();
    format!("left to `cargo xtask long variants`: {set_up}, {count} of {before} cases\n")
}

/// Panics if a case of the list does not exist, as after it was renamed.
pub(super) fn check_names(tests: &[Trial], left_out: &str) {
    let names = tests.iter().map(case_of).chain(left_out.split_whitespace());
    let names: Vec<_> = names.collect();
    for case in CASES {
        assert!(names.contains(case), "the suite has no case `{case}`");
    }
}

fn case_of(test: &Trial) -> &str {
    test.name().rsplit("::").next().unwrap_or_default()
}
