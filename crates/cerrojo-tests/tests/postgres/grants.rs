//! PostgreSQL: who is granted a lock and by which token, with the row held in between, in crowds, over crashes, promotions and restores; and
//! what making the tables does. One server is shared, with a table for each test; those that are broken are a test's own.

mod busy_rows;
mod crash;
mod crowds;
mod expiry;
mod failover;
mod hand_overs;
mod init;
mod passing;
mod races;
mod released;
mod site;
mod tokens;

use cerrojo_tests::{Group, named};
use libtest_mimic::Trial;

use crate::server::Shared;

fn all(shared: &Shared) -> Vec<Trial> {
    named![|name, proof| shared.test(name, proof);
        races::who_queues_while_the_lock_is_released_is_made_the_owner,
        races::who_queues_while_the_lock_is_broken_is_made_the_owner,
        races::who_asks_while_the_lock_is_released_is_not_left_waiting,
        races::who_asks_while_the_lock_is_broken_is_not_left_waiting,
        races::a_release_is_asked_again_until_the_row_is_nobodys,
        races::news_from_before_the_latest_request_are_not_taken_for_a_grant,
        tokens::a_grant_whose_owner_was_granted_anew_is_lost_at_its_next_renewal,
        tokens::a_grant_that_met_a_new_row_has_the_greater_token,
        tokens::a_grant_that_met_a_taken_row_has_the_greater_token,
        tokens::a_grant_that_met_a_pruned_row_has_the_greater_token,
        busy_rows::a_takeover_waits_for_a_guarded_transaction_and_delays_no_other_name,
        busy_rows::a_grant_of_a_free_lock_waits_for_a_guarded_transaction_and_delays_no_other_name,
        busy_rows::a_hand_over_waits_for_a_guarded_transaction_and_delays_no_other_name,
        busy_rows::a_break_waits_for_a_guarded_transaction,
        busy_rows::renewals_waiters_and_late_breaks_pass_a_guarded_transaction,
        busy_rows::a_row_that_is_being_made_delays_no_other_name,
        busy_rows::many_rows_that_are_being_made_delay_no_other_name,
        busy_rows::a_busy_lock_is_asked_again_until_the_deadline_and_never_contended,
        busy_rows::a_short_wait_is_as_patient_with_a_busy_lock_as_a_try,
        busy_rows::a_lock_that_is_busy_to_the_end_costs_no_connection,
        busy_rows::who_is_told_that_a_lock_is_busy_is_told_by_whose_transaction,
        busy_rows::a_guarded_transaction_in_another_database_is_a_wrong_call,
        races::a_grant_of_a_new_row_that_is_not_committed_yet_is_taken_back,
        races::a_grant_of_a_free_row_that_is_not_committed_yet_is_taken_back,
        races::a_place_in_the_queue_that_is_not_committed_yet_is_taken_back,
        races::an_uncommitted_place_behind_its_own_broken_lease_is_taken_back,
        races::a_release_of_what_never_was_leaves_nothing,
        races::a_wait_that_ends_in_vain_names_who_has_the_lock_by_then,
        races::a_break_takes_the_lease_that_it_names_and_no_other,
        expiry::a_grant_that_had_to_wait_has_its_whole_ttl,
        expiry::a_lease_that_ended_long_before_the_first_request_after_a_restart_is_free,
        expiry::a_lease_that_ends_while_it_is_asked_for_is_not_granted_past_a_guard,
        expiry::a_grant_in_a_long_transaction_has_its_whole_ttl,
        expiry::a_renewal_in_a_long_transaction_sets_the_whole_ttl,
        expiry::a_hand_over_in_a_long_transaction_lasts_two_seconds_from_then,
        crowds::sixty_four_sessions_on_one_name_whose_connections_are_ended,
        crowds::names_in_different_orders_while_all_are_broken_and_pruned,
        crash::a_server_killed_amid_grants_forgets_none_and_repeats_no_token,
        crash::a_role_with_another_isolation_level_is_told_which_the_locks_need,
        passing::a_passed_lease_has_rising_tokens_below_the_next_grant,
        passing::each_grant_of_a_batch_has_tokens_for_its_own_successors,
        passing::a_lease_that_was_handed_over_has_tokens_to_pass,
        passing::a_repeated_acquire_has_its_first_token_and_tokens_to_pass,
        passing::a_refused_acquire_reserves_nothing,
        passing::reserved_tokens_outlast_a_crash,
        passing::passing_at_full_speed_repeats_no_token_after_a_restore,
        passing::a_store_that_is_ahead_of_its_clock_reserves_nothing,
        passing::older_tables_pass_nothing_until_init_has_run,
        hand_overs::only_a_hand_over_that_is_renewed_before_use_skips_the_sync,
        hand_overs::a_lease_that_was_handed_over_outlasts_a_crash,
        hand_overs::a_hand_over_that_cannot_be_confirmed_has_an_unknown_outcome,
        hand_overs::a_waiter_whose_hand_over_is_undone_waits_on,
        failover::holders_and_waiters_go_on_at_a_promoted_standby_and_tokens_jump,
        failover::tokens_jump_also_where_the_standby_lacked_the_latest_grants,
        failover::tokens_jump_where_a_backup_is_restored_to_a_point_in_time,
        failover::tokens_rise_where_a_backup_is_restored_twice_to_one_timeline,
        failover::tokens_rise_where_an_older_copy_of_the_database_takes_its_place,
        failover::a_lease_that_has_ended_does_not_come_back_with_a_restart,
        failover::a_restart_lengthens_no_lease,
        failover::a_dead_waiter_does_not_come_back_with_a_restart_or_a_promotion,
        failover::a_lease_that_was_refused_does_not_come_back_with_a_promotion,
        failover::a_lease_that_ended_long_before_a_promotion_does_not_come_back,
        failover::a_lease_runs_for_its_ttl_at_a_promoted_standby_whose_clock_is_ahead,
        failover::an_old_primary_that_is_back_grants_nothing_to_who_names_both,
        failover::an_old_primary_is_not_used_in_place_of_a_new_one_that_refuses_the_role,
        failover::an_old_primary_is_not_used_in_place_of_a_new_one_whose_table_is_locked,
        failover::a_server_that_is_silent_hardly_delays_who_was_connected,
        init::sixteen_at_once_make_one_store,
        init::init_while_locks_are_in_use_changes_nothing_and_interrupts_nobody,
        init::a_newer_schema_is_refused_and_left_alone,
        init::a_role_that_may_only_use_a_store_is_told_that_it_is_up_to_date,
        init::a_database_that_is_not_utf8_is_refused_before_anything_is_made,
        init::a_function_of_the_server_that_is_not_for_all_is_named_with_its_grant,
        init::stores_whose_tables_would_be_called_the_same_are_refused,
        init::a_table_whose_name_is_taken_is_refused_with_the_reason,
        init::the_files_applied_one_by_one_make_the_same_as_init,
        released::a_store_of_the_first_release_is_brought_up_to_date_beside_its_clients,
        released::a_store_of_the_first_release_is_brought_up_to_date_while_a_dump_is_made,
        released::an_administrator_brings_the_store_of_another_role_up_to_date,
        released::an_init_gives_nothing_to_a_role_that_has_got_only_a_table,
        released::an_init_takes_a_table_of_a_third_role_only_if_the_owner_lacks_a_right,
        released::an_init_of_the_first_release_over_a_newer_one_interrupts_nobody,
        released::older_tables_refuse_shares_until_init_has_run,
        released::a_store_that_is_open_to_all_stays_so_over_an_upgrade,
        released::an_old_client_sees_readers_as_one_holder,
        released::readers_outlast_an_init_of_the_first_release,
        released::each_share_has_its_own_ttl_again_after_a_promotion,
        released::pruning_removes_the_shares_of_groups_that_are_over,
        released::a_late_break_spares_shares_that_were_renewed_or_granted_since,
        init::a_role_that_init_names_can_do_all_that_locks_can,
        init::a_role_that_init_names_can_touch_nothing_but_by_what_users_call,
        init::a_role_that_init_does_not_name_is_told_what_to_do,
        tokens::tokens_rise_over_restarts_restores_and_promotions_in_any_order,
        tokens::a_new_life_begins_at_the_timeline_times_2_to_the_44_plus_the_clock,
        tokens::a_released_store_grants_beyond_the_end_of_its_sequence_after_init,
        tokens::a_busy_store_repeats_no_token_after_restores_whichever_release_ran_init_last,
        tokens::a_backup_from_before_an_upgrade_repeats_no_token_after_init,
        tokens::an_upgrade_makes_tokens_leap_only_on_a_server_that_is_unused_since_its_start,
        tokens::a_store_from_another_cluster_repeats_no_token_after_a_restore,
        tokens::a_store_without_further_tokens_grants_nothing_and_says_so,
        tokens::a_timeline_that_no_token_has_room_for_is_refused,
    ]
}

pub(crate) fn group() -> Group {
    Group::waiting("grants", all(&Shared::default())).needs("postgres")
}
