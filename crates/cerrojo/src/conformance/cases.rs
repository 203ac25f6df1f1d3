//! The list of cases. Each is a function named after what it proves.

mod arguments;
mod crowds;
mod drops;
mod exclusion;
mod inspect;
mod jobs;
mod keeping;
mod leaders;
mod loss;
mod owner_ids;
mod owners;
mod passing;
mod processes;
mod sets;
mod shares;
mod tokens;
mod waiting;

#[cfg(test)]
pub(crate) use self::arguments::came_too_late;
pub(super) use self::{exclusion::count_up, sets::count_in_sets, shares::crowds::use_permits};
use super::{case::Case, harness::Harness};

/// A case of a module, with the capabilities that it needs.
macro_rules! case {
    ($module:ident :: $name:ident $(, $need:ident)*) => {
        Case::new(
            stringify!($name),
            &[$($crate::conformance::harness::Capability::$need),*],
            |site| Box::pin($module::$name(site)),
        )
    };
}

/// All cases of the suite.
pub(super) fn all<H: Harness>() -> Vec<Case<H>> {
    let mut cases = users_side();
    cases.extend(keeping());
    cases.extend(stores_side());
    cases.extend(among_processes());
    cases.extend(several_holders());
    cases.extend(reasons());
    cases.extend(several_names_and_leaders());
    cases.extend(passed_leases());
    cases.extend(once());
    cases.extend(crowds().map(Case::isolated));
    cases.extend(on_every_runtime().into_iter().flat_map(Case::on_both_runtimes));
    cases
}

fn users_side<H: Harness>() -> Vec<Case<H>> {
    vec![
        case!(exclusion::a_counter_of_8_tasks_loses_no_update),
        case!(exclusion::one_of_16_tries_is_granted),
        case!(inspect::a_refused_try_says_who_holds_it, NamesHolder),
        case!(inspect::a_refused_try_shows_the_token_of_the_grant, NamesHolder, Fenced),
        case!(inspect::a_free_lock_has_no_holder),
        case!(inspect::pages_of_the_list_have_no_gap_and_no_repeat),
        case!(inspect::an_owner_is_never_shown_whole),
        case!(waiting::a_waiter_enters_after_the_release),
        case!(waiting::a_waiter_enters_after_the_ttl_of_a_silent_holder_and_not_before),
        case!(waiting::a_release_wakes_those_who_have_waited_long, Push),
        case!(waiting::a_deadline_that_has_passed_is_one_try),
        case!(waiting::a_deadline_ends_the_wait_and_not_before),
        case!(waiting::a_deadline_ends_the_wait_in_the_lockers_own_queue),
        case!(waiting::a_waiter_that_is_dropped_leaves_the_queue),
        case!(waiting::a_wait_of_3_ttls_ends_with_a_full_validity),
        case!(waiting::a_grant_with_a_late_reply_gets_a_full_validity),
        case!(waiting::tasks_of_one_process_are_one_waiter_and_served_in_order),
        case!(waiting::connections_are_served_in_order, Fifo),
        case!(waiting::a_new_request_does_not_overtake_a_waiter, Fifo),
        case!(waiting::waiters_are_listed_in_order_until_they_leave_or_enter, ListsWaiters),
        case!(arguments::hostile_names_are_locked_one_to_one),
        case!(arguments::a_bad_name_is_refused_before_any_call),
        case!(arguments::the_shortest_and_the_longest_ttl_are_granted),
        case!(arguments::a_ttl_out_of_range_is_invalid),
        case!(arguments::the_shortest_ttl_ends),
        case!(arguments::validity_is_never_longer_than_the_ttl),
    ]
}

fn keeping<H: Harness>() -> Vec<Case<H>> {
    vec![
        case!(keeping::a_lease_lives_20_ttls),
        case!(keeping::a_lease_lives_on_after_one_failed_renewal),
        case!(keeping::a_lease_is_at_risk_until_a_renewal_succeeds),
        case!(keeping::a_lost_reply_of_a_renewal_is_no_loss),
        case!(loss::hung_renewals_are_lost_on_time_and_before_anyone_enters),
        case!(loss::failing_renewals_are_lost_on_time_and_before_anyone_enters),
        case!(loss::a_session_that_ends_is_lost_at_once),
        case!(loss::lost_is_final),
        case!(loss::lost_never_fires_after_a_release),
        case!(loss::run_ends_its_work_when_the_lease_is_lost),
        case!(loss::a_grant_that_ends_before_it_is_read_is_requested_again),
        case!(inspect::break_now_frees_at_once_and_the_holder_reads_lost),
        case!(inspect::break_at_expiry_frees_when_the_old_validity_ends),
        case!(inspect::break_at_expiry_is_ended_by_the_holders_release),
        case!(inspect::a_wait_behind_its_own_broken_grant_leaves_nothing_new),
        case!(inspect::breaking_a_free_lock_has_no_effect),
        case!(keeping::a_lease_is_lost_on_time_in_an_outage, Sever),
        case!(keeping::a_lease_survives_a_short_outage, Sever),
        case!(keeping::acquire_ends_at_its_deadline_while_severed, Sever),
        case!(keeping::acquire_survives_an_outage_within_its_deadline, Sever),
        case!(keeping::release_says_released_and_frees),
        case!(keeping::a_release_after_the_loss_says_so_and_frees_nobody_elses),
        case!(keeping::a_lost_reply_of_a_release_says_unknown),
        case!(keeping::a_failed_release_is_retried),
    ]
}

fn stores_side<H: Harness>() -> Vec<Case<H>> {
    vec![
        case!(owner_ids::a_detached_lease_lasts_for_its_ttl_and_no_longer),
        case!(owner_ids::a_lease_detached_after_a_wait_lasts_for_its_whole_ttl),
        case!(owner_ids::a_detached_lease_is_resumed_anywhere_by_its_owner),
        case!(owner_ids::resume_finds_the_same_token),
        case!(owner_ids::resume_never_recreates_and_never_takes_anothers),
        case!(owner_ids::a_detached_lease_is_released_by_its_owner_only),
        case!(owner_ids::detaching_a_lost_lease_reports_the_loss),
        case!(owner_ids::a_renewal_never_shortens_a_lease, PromisesStand),
        case!(owner_ids::a_renewal_by_the_owner_id_leaves_the_lock_to_its_holder),
        case!(owner_ids::a_lost_guard_does_not_release_a_lease_renewed_elsewhere, PromisesStand),
        case!(owner_ids::a_retry_for_another_process_finds_its_grant_anywhere, PromisesStand),
        case!(owner_ids::a_retry_keeps_its_grant_when_the_first_request_leaves, PromisesStand),
        case!(owner_ids::a_retry_for_a_broken_lease_is_refused_and_frees_nothing, PromisesStand),
        case!(owner_ids::a_retry_while_severed_frees_nothing, PromisesStand, Sever),
        case!(owner_ids::each_client_gets_the_ttl_that_it_asked_for, PromisesStand),
        case!(owner_ids::an_acquire_after_a_renewal_by_the_owner_id_frees_nothing, PromisesStand),
        case!(owner_ids::a_failed_resume_changes_nothing),
        case!(
            owner_ids::a_lease_survives_the_death_of_a_process_that_resumed_it,
            Processes,
            PromisesStand
        ),
        case!(owners::acquire_is_idempotent_for_one_owner),
        case!(owners::a_lost_reply_of_acquire_finds_the_same_grant),
        case!(owners::a_late_retry_reports_no_more_time_than_the_store_grants),
        case!(owners::a_retry_after_the_end_is_a_new_grant, Fenced),
        case!(owners::an_owner_that_was_released_never_asks_again),
        case!(owners::giving_back_frees_what_an_unknown_acquire_got),
        case!(owners::a_failed_give_back_is_retried),
        case!(owners::renew_never_recreates_what_has_ended),
        case!(owners::an_ended_lease_is_lost_even_if_nobody_took_the_lock),
        case!(owners::renew_never_touches_anothers_lease),
        case!(owners::renew_sets_the_ttl_anew),
        case!(owners::release_never_frees_anothers_lease),
        case!(owners::release_may_be_asked_twice),
        case!(tokens::tokens_increase_over_releases, Fenced),
        case!(tokens::tokens_increase_over_expiry, Fenced),
        case!(tokens::tokens_increase_over_breaks, Fenced),
        case!(tokens::tokens_increase_over_prunes, Fenced),
        case!(tokens::tokens_increase_over_connections, Fenced),
        case!(tokens::tokens_increase_among_tasks, Fenced),
        case!(tokens::tokens_increase_over_crashes, Fenced, Processes),
        case!(inspect::nothing_is_left_after_the_ttl),
        case!(inspect::prune_leaves_what_is_held),
    ]
}

fn among_processes<H: Harness>() -> Vec<Case<H>> {
    vec![
        case!(exclusion::a_counter_of_8_tasks_and_4_processes_loses_no_update, Processes),
        case!(processes::a_process_enters_after_anothers_release, Processes),
        case!(processes::a_killed_holder_frees_by_its_ttl, Processes),
        case!(processes::a_killed_holder_frees_before_its_ttl, Processes, ProofOfDeath),
        case!(processes::a_killed_holder_bound_to_nothing_keeps_its_ttl, Processes),
        case!(processes::a_killed_waiter_holds_up_nobody, Processes),
        case!(processes::a_frozen_holder_is_taken_over_and_reads_lost, Processes),
    ]
}

fn several_holders<H: Harness>() -> Vec<Case<H>> {
    use shares::{crowds, leases, permits, readers};
    vec![
        case!(readers::shares_of_readers_overlap_and_exclude_a_writer, Readers),
        case!(readers::shares_of_new_readers_wait_behind_a_waiting_writer, Readers, ListsWaiters),
        case!(readers::shares_are_granted_in_the_order_of_arrival, Readers, Fifo, ListsWaiters),
        case!(
            readers::shares_are_granted_when_the_writer_before_them_gives_up,
            Readers,
            ListsWaiters
        ),
        case!(readers::shares_after_a_downgrade_admit_readers_and_no_writer, Readers, ListsWaiters),
        case!(readers::shares_from_a_downgrade_keep_their_token_and_stay_shared, Readers),
        case!(readers::a_downgrade_of_a_foreign_or_broken_lease_is_refused, Readers),
        case!(permits::shares_of_permits_reach_the_total_and_no_more, Permits),
        case!(
            permits::shares_of_several_permits_are_granted_whole_and_in_order,
            Permits,
            ListsWaiters
        ),
        case!(permits::shares_with_another_total_are_refused_until_the_name_is_free, Permits),
        case!(permits::shares_that_a_store_lacks_are_refused),
        case!(leases::shares_are_listed_with_their_holders, Readers),
        case!(leases::shares_have_tokens_between_those_of_the_writers, Readers, Fenced),
        case!(leases::shares_end_each_by_its_own_ttl, Readers),
        case!(leases::shares_of_a_killed_reader_end_alone, Readers, Processes, ListsWaiters),
        case!(leases::shares_are_broken_one_by_one_or_all, Readers),
        case!(leases::shares_are_renewed_resumed_and_released_by_their_owner, Readers),
        case!(leases::shares_are_not_doubled_by_a_retry, Readers),
        case!(crowds::shares_in_a_crowd_never_show_a_half_written_value, Readers),
        case!(
            crowds::shares_of_8_processes_never_exceed_the_permits_under_kills_and_stops,
            Permits,
            Processes
        ),
    ]
}

fn reasons<H: Harness>() -> Vec<Case<H>> {
    use shares::reasons;
    vec![
        case!(
            reasons::a_refusal_names_the_waiter_that_keeps_a_reader_out,
            Explains,
            Readers,
            ListsWaiters
        ),
        case!(
            reasons::a_removed_waiter_gives_up_and_those_behind_it_enter,
            Explains,
            Readers,
            ListsWaiters
        ),
        case!(
            reasons::an_activity_is_shown_and_changes_nothing_else,
            Explains,
            Readers,
            NamesHolder
        ),
        case!(reasons::a_set_tells_which_name_it_waits_for, Explains, NamesHolder),
        case!(reasons::a_guard_learns_of_a_downgrade_by_its_owner_id, Explains, Readers),
        case!(reasons::a_try_that_is_refused_keeps_nobody_out, Explains, Readers),
    ]
}

fn several_names_and_leaders<H: Harness>() -> Vec<Case<H>> {
    vec![
        case!(sets::a_set_is_granted_whole_or_not_at_all),
        case!(sets::a_set_is_lost_with_any_name_and_releases_the_rest),
        case!(sets::acquire_any_gets_one_name_and_leaves_the_others_free),
        case!(leaders::a_leader_that_resigns_lets_another_win, Explains),
        case!(leaders::leaders_never_overlap_campaign_again_and_are_observed, NamesHolder),
    ]
}

fn passed_leases<H: Harness>() -> Vec<Case<H>> {
    vec![
        case!(passing::passing_tasks_of_three_lockers_exclude_each_other_with_rising_tokens),
        case!(passing::passing_leaves_nothing_when_waiters_give_up_at_any_time),
        case!(passing::passing_goes_on_after_releases_that_fail),
        case!(passing::passing_overtakes_no_waiter_of_another_locker, Fifo, ListsWaiters),
        case!(passing::passed_tokens_are_below_those_of_every_later_grant, Fenced),
        case!(passing::a_swap_ends_the_old_lease_and_leads_to_one_new_grant),
    ]
}

fn once<H: Harness>() -> Vec<Case<H>> {
    use jobs::records;
    vec![
        case!(jobs::jobs_of_five_clients_at_once_run_once_in_each_period, Jobs),
        case!(jobs::jobs_that_run_fail_or_die_are_skipped_with_one_read, Jobs),
        case!(jobs::jobs_with_retries_are_taken_over_that_often_and_only_in_their_period, Jobs),
        case!(jobs::jobs_that_are_awaited_tell_how_they_ended, Jobs),
        case!(jobs::jobs_with_a_key_are_repeated_until_one_succeeds, Jobs),
        case!(jobs::jobs_without_a_recorded_run_are_never_skipped, Jobs),
        case!(jobs::jobs_run_and_end_after_lost_answers, Jobs),
        case!(jobs::jobs_take_no_write_of_a_holder_that_was_replaced, Jobs),
        case!(jobs::jobs_of_a_clock_that_is_ahead_stop_no_schedule_silently, Jobs),
        case!(jobs::jobs_with_a_new_schedule_run_at_its_first_later_time, Jobs),
        case!(records::jobs_lose_no_change_of_clients_that_race, Jobs),
        case!(records::jobs_are_listed_by_name_and_are_no_locks, Jobs),
        case!(records::jobs_outlive_their_lock_until_their_time_is_over, Jobs),
    ]
}

fn crowds<H: Harness>() -> [Case<H>; 4] {
    [
        case!(sets::overlapping_sets_of_16_processes_never_deadlock, Processes),
        case!(crowds::a_thousand_held_locks_use_few_descriptors),
        case!(crowds::a_thousand_waiters_on_one_name_all_enter),
        case!(crowds::a_thousand_waiters_on_a_thousand_names_all_enter),
    ]
}

fn on_every_runtime<H: Harness>() -> Vec<Case<H>> {
    vec![
        case!(loss::a_guard_is_lost_right_after_a_blocked_executor),
        case!(loss::run_never_polls_its_work_after_a_block),
        case!(loss::run_tells_the_loss_to_work_that_ended_too_late),
        case!(loss::nobody_enters_before_a_blocked_holder_is_lost),
        case!(drops::acquire_of_a_free_lock_may_be_dropped_at_any_poll),
        case!(drops::acquire_of_a_held_lock_may_be_dropped_at_any_poll),
        case!(drops::release_may_be_dropped_at_any_poll),
        case!(drops::renew_may_be_dropped_at_any_poll),
        case!(drops::resume_may_be_dropped_at_any_poll_and_frees_nothing),
        case!(drops::the_backends_release_may_be_dropped_at_any_poll),
        case!(drops::a_guard_dropped_in_a_task_frees),
        case!(drops::a_guard_dropped_without_a_runtime_frees),
        case!(drops::a_guard_dropped_in_a_panic_frees),
        case!(drops::a_guard_outlives_its_runtime),
        case!(drops::the_locks_of_an_ended_runtime_are_released, OutlivesRuntime),
        case!(drops::a_lock_survives_the_end_of_another_runtime, OutlivesRuntime),
        case!(drops::acquire_without_a_runtime_is_refused),
        case!(drops::closing_waits_for_releases_and_ends_waiters),
        case!(drops::closing_ends_at_its_deadline),
    ]
}
