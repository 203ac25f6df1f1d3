//! The behaviour that only the ZooKeeper store has, such as its queue with Curator and kazoo, and its limits on
//! connections.

mod free_locks;
mod guarded;
mod late;
mod other_clients;
mod servers;
mod sessions;
mod site;

use cerrojo_tests::{Group, consensus, named, test};
use libtest_mimic::Trial;

use self::site::Shared;
use crate::faults::site::Sites;

fn all(shared: &Shared) -> Vec<Trial> {
    let mut all = named![|name, proof| shared.test(name, proof);
        late::a_break_leaves_the_next_holder_alone_when_the_one_it_meant_releases,
        late::a_break_leaves_a_later_grant_to_the_same_owner_alone,
        late::a_break_follows_its_holder_to_another_session,
        other_clients::a_lock_of_another_program_is_shown_and_can_be_broken_at_once_only,
        other_clients::whoever_writes_into_an_entry_breaks_it,
        other_clients::empty_nodes_are_removed_unless_others_need_them,
        free_locks::a_grant_replaces_only_a_node_that_a_grant_has_made,
        free_locks::a_grant_replaces_the_node_that_a_reader_has_made,
        free_locks::a_user_who_may_not_write_nodes_gets_locks,
        guarded::the_holder_writes_all_or_nothing,
        guarded::a_guarded_write_that_is_too_large_is_invalid,
        guarded::the_node_of_a_lock_that_was_waited_for_stays,
        guarded::another_client_can_check_the_node,
        guarded::a_write_that_was_given_up_does_nothing_after_the_next_one,
        guarded::a_write_on_a_connection_that_was_left_does_nothing,
        guarded::several_tasks_of_the_holder_write_at_once,
        guarded::the_holder_writes_on_though_others_renew_its_lock,
        late::a_break_that_was_given_up_leaves_the_next_holder_alone,
        late::a_release_that_was_given_up_does_nothing_after_a_renewal,
        late::a_release_or_break_that_was_given_up_ends_no_kept_lease_early,
        late::a_renewal_that_was_given_up_shortens_nothing,
        late::a_release_on_a_connection_that_was_left_leaves_the_next_holder_alone,
        sessions::each_of_many_renewals_has_its_own_answer,
        sessions::a_renewal_that_is_given_up_takes_no_other_along,
        sessions::ttls_are_as_the_servers_grant_them,
        sessions::the_next_session_for_waiters_is_another_one,
        sessions::the_first_session_serves_a_holder_and_is_closed_by_a_waiter,
        sessions::only_the_next_waiter_keeps_a_second_connection,
        sessions::a_child_that_was_forked_after_a_connect_is_told_to_fork_first,
        servers::a_user_keeps_others_out,
    ];
    let is_ignored = other_clients::is_kazoo_ignored();
    all.extend(named![|name, proof| shared.test(name, proof).with_ignored_flag(is_ignored);
        other_clients::shares_keep_kazoo_out_until_all_have_gone_and_wait_for_it,
    ]);
    all.extend(named![|name, proof| test(name, proof);
        servers::an_emptied_store_is_another_one,
        servers::a_running_client_grants_nothing_after_a_restore,
        servers::tokens_go_on_after_a_restore_with_a_later_epoch,
        servers::a_frozen_member_is_left_within_five_seconds,
        servers::servers_restart_after_the_sessions_of_many_locks_have_ended,
        servers::a_login_is_enough_where_the_servers_want_one_before_all_else,
        servers::too_many_connections_are_told_by_the_name_of_the_setting,
        servers::more_jobs_than_connections_all_get_the_lock,
        servers::connect_outlasts_a_moment_without_a_free_connection,
        servers::local_sessions_are_refused_by_the_name_of_the_setting,
    ]);
    let sites = Sites::default();
    all.extend(named![|name, proof| sites.single(name, proof);
        sessions::a_waiter_with_one_connection_opens_a_session_for_its_grant,
    ]);
    all.extend(consensus::fast_paths(&sites));
    all
}

pub(crate) fn group() -> Group {
    Group::waiting("locks", all(&Shared::default())).needs("zkServer.sh")
}
