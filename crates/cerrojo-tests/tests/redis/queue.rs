//! The queue of waiters in the Redis server: order, dead waiters, lost messages, ends, costs, and other libraries' locks.
//! Each test has a server of its own.

mod batches;
mod foreign;
mod scripts;
mod shares;
mod site;
mod waiters;

use cerrojo_tests::{Group, named, queue::QueueSite, waiter_process};
use libtest_mimic::Trial;

use self::site::test;

fn all() -> Vec<Trial> {
    let mut all = named![|name, proof| test(name, proof);
        waiters::a_killed_head_delays_nobody,
        waiters::a_stopped_head_delays_the_rest_by_two_seconds_and_enters_last,
        waiters::a_head_that_is_cut_off_delays_the_rest_by_two_seconds,
        waiters::two_stopped_heads_delay_the_rest_by_four_seconds,
        waiters::a_direct_grant_is_never_valid_beyond_the_servers_expiry,
        waiters::a_grant_handed_over_after_3_ttls_is_never_valid_beyond_the_servers_expiry,
        waiters::a_guard_that_was_handed_over_has_the_validity_of_a_fresh_grant,
        waiters::a_late_push_is_never_valid_beyond_the_servers_expiry,
        waiters::a_push_held_for_2_ttls_gives_a_fresh_and_exclusive_guard,
        waiters::ten_connections_enter_in_order_and_no_newcomer_overtakes,
        waiters::a_newcomer_overtakes_only_if_it_may,
        waiters::after_an_overtaker_crashed_the_queue_goes_on_at_its_ttl,
        waiters::a_lost_push_is_noticed_by_the_next_waiter_and_by_the_tick,
        waiters::a_key_deleted_by_hand_is_noticed_by_the_tick,
        waiters::the_next_enters_right_after_the_ttl_of_a_silent_holder,
        waiters::holders_that_crash_one_after_another_cost_one_ttl_each,
        waiters::a_waiter_that_moves_up_watches_for_the_end_of_the_lease,
        waiters::waiters_that_are_cut_all_enter,
        waiters::waiters_of_a_server_restarted_empty_all_enter,
        waiters::a_waiter_that_gives_up_leaves_nothing,
        waiters::a_wait_in_vain_names_who_has_the_lock_by_then,
        waiters::a_waiter_that_leaves_a_free_lock_passes_it_on,
        waiters::a_leave_that_is_lost_ends_by_its_lease,
        waiters::a_waiter_cancelled_at_the_hand_over_passes_the_lock_on,
        waiters::two_hundred_waiters_ask_seldom,
        waiters::a_thousand_waited_names_cost_no_connections,
        scripts::acquire_is_idempotent_and_sets_the_ttl_anew,
        scripts::a_broken_lock_is_not_its_owners_any_more,
        scripts::a_break_at_expiry_keeps_the_ttl,
        scripts::a_break_now_hands_over_to_the_first_waiter,
        scripts::a_lock_that_an_earlier_version_hands_over_is_kept_and_released,
        shares::shares_have_keys_that_end_with_the_longest,
        shares::shares_that_have_ended_do_not_free_the_group_of_another_prefix,
        shares::shares_follow_a_hand_over_by_an_earlier_version,
        shares::shares_that_an_earlier_version_handed_over_stay_shares_in_a_batch,
        shares::shares_end_with_a_break_by_an_earlier_version,
        shares::shares_that_are_evicted_let_nobody_in,
        shares::shares_do_not_wait_behind_a_writer_that_has_died,
        shares::shares_go_on_though_the_memory_is_full,
        batches::concurrent_calls_are_batched,
        batches::a_failed_call_does_not_affect_the_rest_of_its_batch,
        batches::a_batch_does_not_release_a_lease_that_was_renewed_since,
        batches::a_dropped_caller_does_not_affect_the_rest_of_its_batch,
        batches::releases_that_are_refused_together_each_hear_why,
        batches::each_call_of_a_batch_keeps_its_own_ttl_and_label,
        batches::a_batch_leaves_a_free_lock_to_its_waiter,
        batches::a_batch_of_releases_serves_waiters_and_spares_other_owners,
        foreign::foreign_locks_are_listed_and_shown_without_their_secret,
        foreign::a_foreign_lock_is_broken_at_its_expiry,
    ];
    all.extend(foreign::of_each_format());
    all
}

pub(crate) fn group() -> Group {
    Group::waiting("queue", all()).needs("redis-server")
}

/// The role of a child process that waits in the queue.
pub(crate) fn play(url: &str) -> cerrojo::Result<()> {
    waiter_process::play(site::open(url), site::Site::token_of)
}
