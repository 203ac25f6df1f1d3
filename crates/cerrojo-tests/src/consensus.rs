//! The tests that etcd and ZooKeeper share: faults of servers, clients and the network. Each store's test program
//! implements [`Store`].

pub mod count;
pub mod forks;
pub mod guarded;
pub mod loss;
pub mod members;
pub mod network;
pub mod overtaken;
pub mod queue;
pub mod renewals;
pub mod round_trips;
pub mod sessions;
pub mod shares;
pub mod shortcuts;
mod site;
mod store;

use cerrojo::Result;
use libtest_mimic::Trial;

use crate::{named, waiter_process};
pub use site::{ENDLESS_MS, Site, Sites};
pub use store::{Entry, Fenced, Servers, Store};

/// The roles of child processes.
pub fn play<S: Store>(role: &str, url: &str, more: &[&str]) -> Result<()> {
    match role {
        "count" => count::play::<S>(url, more),
        forks::ROLE => forks::play::<S>(url),
        "write" => loss::play::<S>(url, more),
        waiter_process::ROLE => waiter_process::play(S::open(url), |guard| guard.token().get()),
        _ => panic!("no role {role}"),
    }
}

/// The tests for every consensus store, the longest first. `rounds` is the number of points at which a reply is cut.
pub fn tests<S: Store>(sites: &Sites<S>, rounds: u64) -> Vec<Trial> {
    let mut all = named![|name, proof| sites.broken(name, proof);
        count::no_update_is_lost_when_the_leader_is_frozen_for_ten_seconds,
        count::no_update_is_lost_when_the_leader_is_killed,
        count::no_update_is_lost_when_servers_are_restarted_one_after_another,
        members::without_a_majority_waits_end_in_time_and_locks_are_lost_on_time,
        members::a_frozen_server_is_left_while_the_others_serve,
        members::a_server_that_lags_behind_grants_nothing_that_is_taken,
    ];
    all.extend(named![|name, proof| sites.calm(name, proof);
        count::no_update_is_lost_when_one_client_is_cut_off,
        count::no_update_is_lost_when_all_clients_are_cut_off,
        network::a_release_while_cut_off_frees_soon_after_the_cut_has_healed,
        queue::a_waiter_whose_time_is_up_leaves_nothing,
        queue::a_waiter_that_is_cancelled_leaves_nothing,
        queue::a_waiter_that_is_killed_leaves_nothing,
        queue::a_waiter_whose_session_has_ended_queues_anew,
        queue::a_removed_waiter_does_not_enter_when_the_holder_leaves_at_once,
        queue::a_waiter_that_is_frozen_holds_others_up_for_its_ttl_at_most,
        shares::shares_of_permits_are_handed_on_whichever_holder_leaves,
        shares::shares_survive_moves_and_a_downgrade_by_another_process,
        network::holders_and_waiters_whose_connection_went_silent_go_on_by_another,
        network::a_request_that_arrives_after_the_release_blocks_nobody,
        network::an_acquisition_that_arrives_after_it_was_given_up_blocks_nobody,
        loss::a_session_ended_by_another_client_is_lost_for_all_its_locks_at_once,
        loss::the_next_enters_a_second_after_the_ttl_of_a_killed_holder,
        loss::a_frozen_holder_is_taken_over_reads_lost_and_its_write_is_refused,
        loss::a_holder_frozen_for_a_moment_holds_on,
        loss::locks_may_have_a_session_each,
        network::a_lost_request_never_comes_back,
        renewals::a_short_resume_of_a_long_lease_counts_from_its_own_request,
        renewals::a_lease_that_is_found_stays_in_a_session_of_its_own,
        renewals::a_lost_guard_keeps_a_promise_that_its_own_renewal_has_hidden,
        renewals::a_lost_guard_releases_a_lock_that_nobody_else_has_renewed,
        renewals::a_lease_that_was_renewed_within_its_session_is_not_abandoned,
        renewals::a_resume_that_renewals_keep_overtaking_says_so,
        renewals::a_resume_that_resumes_keep_overtaking_says_so,
        shares::shares_stay_when_the_first_release_breaks_the_earliest,
        guarded::whoever_was_overtaken_is_told_both_tokens_and_writes_nothing,
        guarded::nobody_writes_after_the_release,
        guarded::tasks_that_each_look_up_and_write_cost_little_more_than_one,
        guarded::a_write_that_is_voided_again_and_again_ends_and_says_so,
        guarded::a_claim_of_another_store_is_refused,
        guarded::shares_of_permits_may_write_and_readers_may_not,
        loss::a_holder_whose_wall_clock_jumps_holds_on,
    ]);
    all.extend(named![|name, proof| sites.apart(name, proof);
        sessions::a_thousand_locks_and_a_thousand_waiters_share_few_connections,
        sessions::a_waiting_process_uses_no_cpu,
        sessions::locks_share_a_session_for_each_ttl_unless_each_is_to_have_its_own,
        sessions::at_most_sixteen_sessions_serve_any_number_of_ttls,
        sessions::a_ttl_below_the_shortest_is_rounded_up_and_told,
        sessions::a_locker_that_is_closed_has_ended_its_sessions,
        sessions::a_locker_that_is_closed_ends_no_session_of_another_one,
        sessions::a_locker_that_is_dropped_ends_its_sessions,
    ]);
    // Proves: unknown-outcome
    all.push(sites.calm("a_lost_reply_leaves_one_entry_and_later_none", move |site| {
        network::a_lost_reply_leaves_one_entry_and_later_none(site, rounds)
    }));
    all
}

/// The tests of the grants in one step, and of their round trips.
pub fn fast_paths<S: Store>(sites: &Sites<S>) -> Vec<Trial> {
    named![|name, proof| sites.single(name, proof);
        round_trips::a_hand_off_after_a_long_wait_takes_two_round_trips,
        round_trips::a_warm_acquire_and_a_release_take_one_round_trip_each,
        round_trips::an_acquire_after_a_pause_takes_one_round_trip,
        round_trips::an_acquire_long_after_a_wait_takes_one_round_trip,
        round_trips::a_cold_start_takes_few_round_trips,
        round_trips::a_swap_takes_one_round_trip,
        shortcuts::a_swap_that_arrives_after_the_next_release_does_nothing,
        shortcuts::a_swap_that_is_cut_leaves_one_entry,
        shortcuts::the_entry_of_an_unanswered_swap_is_not_left_behind,
        shortcuts::a_swap_gives_the_lock_a_new_owner_and_a_greater_token,
        shortcuts::a_swap_after_a_pause_starts_the_ttl_anew,
        shortcuts::a_swap_in_an_ended_session_is_lost_and_the_next_task_gets_another,
        shortcuts::a_swap_lets_a_waiter_in_and_leaves_no_entry,
        shortcuts::a_swap_ends_a_broken_hold_and_leaves_the_next_holder_alone,
        shortcuts::a_waiter_does_not_keep_a_silent_holder_alive,
        shortcuts::tries_in_one_session_exclude_each_other,
        shortcuts::the_next_waiter_stays_in_its_session_when_the_holder_moves,
    ]
}

/// The tests in which several clients use one owner id, or a request arrives after its own retry.
pub fn owners<S: Store>(sites: &Sites<S>) -> Vec<Trial> {
    named![|name, proof| sites.calm(name, proof);
        renewals::whoever_keeps_a_lock_goes_on_though_others_renew_it,
        renewals::a_release_finds_a_lock_that_has_outlived_its_first_session,
        renewals::what_was_promised_stands_though_whoever_keeps_the_lock_is_cut_off,
        overtaken::a_break_means_who_held_the_lock_when_it_was_asked_for,
        overtaken::a_break_that_is_overtaken_by_its_repetition_breaks_nobody_else,
        overtaken::a_release_that_is_overtaken_by_its_repetition_frees_nobody_elses_lock,
        overtaken::a_release_by_the_owner_id_that_is_overtaken_by_a_renewal_frees_nothing,
        overtaken::a_release_or_break_that_is_overtaken_by_heartbeats_ends_no_lease_early,
        overtaken::a_release_goes_on_when_the_reply_to_its_mark_is_lost,
        overtaken::a_renewal_that_is_overtaken_by_a_longer_one_shortens_nothing,
        overtaken::a_resume_that_is_overtaken_by_a_renewal_takes_nothing_away,
    ]
}

/// A test with `rounds` random faults.
pub fn many_faults<S: Store>(sites: &Sites<S>, rounds: u64) -> Trial {
    // Proves: one-holder, rising-tokens
    sites.broken("no_update_is_lost_through_many_faults", move |site| async move {
        count::through_many_faults(&site, rounds).await
    })
}
