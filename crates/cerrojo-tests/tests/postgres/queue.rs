//! The queue of waiters in a PostgreSQL server: order, dead waiters, lost notifications, ends, costs, pruning and batches.
//! The tests share a server; each has a table of its own there.

mod costs;
mod guarded;
mod notifications;
mod prune;
mod round_trips;
mod site;
mod waiters;

use cerrojo_tests::{Group, named, queue::QueueSite, waiter_process};
use libtest_mimic::Trial;

use crate::server::Shared;

/// The longest ones first.
fn all(shared: &Shared) -> Vec<Trial> {
    named![|name, proof| shared.test::<site::Site, _>(name, proof);
        prune::a_store_in_use_removes_rows_that_nobody_has_used_for_a_minute,
        waiters::very_many_short_waits_leave_nothing,
        notifications::a_lost_notification_is_noticed_by_the_next_waiter_and_by_the_tick,
        notifications::a_row_freed_by_hand_is_noticed_by_the_tick,
        notifications::the_next_enters_right_after_the_ttl_of_a_silent_holder,
        notifications::holders_that_crash_one_after_another_cost_one_ttl_each,
        notifications::who_moves_up_looks_after_the_holder,
        notifications::who_listens_anew_asks_once_and_is_told_again,
        notifications::what_happened_while_nobody_listened_is_found,
        notifications::waiters_that_are_cut_all_enter,
        notifications::waiters_of_a_server_that_was_restarted_enter_in_order,
        waiters::a_killed_head_delays_the_rest_by_two_seconds,
        waiters::a_stopped_head_delays_the_rest_by_two_seconds_and_enters_last,
        waiters::a_head_that_is_cut_off_delays_the_rest_by_two_seconds,
        waiters::two_stopped_heads_delay_the_rest_by_four_seconds,
        waiters::a_head_of_whom_nothing_was_heard_for_long_has_left_the_queue,
        costs::two_hundred_waiters_ask_seldom,
        costs::a_thousand_locks_and_a_thousand_waiters_share_three_connections,
        costs::a_waiting_process_uses_no_cpu,
        costs::an_uncontended_cycle_is_two_commits_and_reads_no_queue,
        costs::a_hand_off_is_one_statement,
        round_trips::a_warm_acquire_and_a_release_take_one_round_trip_each,
        round_trips::a_cold_start_takes_four_round_trips_to_the_grant,
        waiters::a_direct_grant_is_never_valid_beyond_the_servers_expiry,
        waiters::a_grant_handed_over_after_3_ttls_is_never_valid_beyond_the_servers_expiry,
        waiters::a_guard_that_was_handed_over_has_the_validity_of_a_fresh_grant,
        waiters::a_late_notification_is_never_valid_beyond_the_servers_expiry,
        waiters::a_notification_held_for_2_ttls_gives_a_fresh_and_exclusive_guard,
        waiters::processes_enter_in_order_with_rising_tokens,
        waiters::ten_stores_enter_in_order_and_no_newcomer_overtakes,
        waiters::a_newcomer_leaves_a_free_lock_to_the_queue,
        waiters::a_waiter_that_gives_up_leaves_nothing,
        waiters::a_waiter_that_leaves_a_free_lock_passes_it_on,
        waiters::a_leave_that_is_lost_ends_by_itself,
        waiters::a_waiter_cancelled_at_the_hand_over_passes_the_lock_on,
        guarded::a_release_waits_for_the_holders_transaction_and_then_hands_over,
        guarded::nobody_enters_while_a_transaction_outlives_its_lease,
        prune::pruning_goes_in_steps_and_leaves_locks_queues_and_tokens_alone,
        costs::sixty_four_tasks_make_few_transactions,
        costs::sixty_four_readers_of_one_name_make_few_transactions,
        costs::requests_for_one_name_keep_their_order,
        costs::a_short_renewal_neither_spoils_its_batch_nor_is_spoilt,
    ]
}

pub(crate) fn group() -> Group {
    Group::waiting("queue", all(&Shared::default())).needs("postgres")
}

/// The role of a child process that waits in the queue.
pub(crate) fn play(url: &str) -> cerrojo::Result<()> {
    waiter_process::play(site::open(url), site::Site::token_of)
}
