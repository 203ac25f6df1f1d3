//! The behaviour that only the etcd store has, such as its queue with `etcdctl lock` and its detection of restores.

mod keys;
mod sessions;
mod site;
mod store;
mod tools;

use cerrojo_tests::{Group, consensus, named, test};
use libtest_mimic::Trial;

use self::site::Shared;
use crate::faults::site::Sites;

fn all(shared: &Shared) -> Vec<Trial> {
    let mut all = named![|name, proof| shared.test(name, proof);
        tools::etcdctl_and_cerrojo_share_one_queue,
        tools::shares_keep_etcdctl_out_until_all_have_gone_and_wait_for_it,
        tools::a_lock_of_etcdctls_is_shown_and_can_be_broken_at_once_only,
        tools::a_waiter_whose_lease_died_is_granted_by_the_server_and_not_by_us,
        keys::the_holder_writes_all_or_nothing,
        keys::another_client_can_compare_the_key,
        keys::a_list_passes_large_neighbours,
        keys::a_long_list_is_of_one_moment,
        keys::a_reader_who_gives_up_harms_no_server,
        keys::a_guarded_write_that_is_too_large_is_invalid,
        tools::a_lock_behind_a_grpc_proxy_is_kept,
        tools::waiters_behind_a_grpc_proxy_enter_at_once,
        sessions::each_of_many_renewals_has_its_own_answer,
        sessions::a_renewal_that_is_given_up_takes_no_other_along,
        sessions::a_resume_into_an_older_session_does_not_shorten_the_lease,
        sessions::a_shorter_renewal_or_resume_does_not_restart_the_longer_ttl,
        sessions::a_lease_that_is_shorter_than_asked_for_is_refused,
        sessions::the_url_alone_opens_a_fenced_store,
        sessions::a_child_that_was_forked_after_a_connect_connects_again,
        sessions::a_lock_that_is_renewed_or_released_by_its_owner_id_leaves_no_lease,
        sessions::each_of_many_readers_is_released_by_its_owner_id,
        sessions::a_slow_renewal_by_the_owner_id_leaves_the_holder_its_whole_ttl,
        sessions::a_session_withdraws_only_its_own_entries,
        sessions::an_entry_is_either_moved_or_removed,
    ];
    all.extend(named![|name, proof| test(name, proof);
        store::a_restored_cluster_is_another_store,
        store::whoever_has_seen_a_later_revision_tells_all_that_a_cluster_was_restored,
        store::a_restored_cluster_without_the_stores_key_is_another_store,
        store::a_token_that_has_expired_is_renewed,
        store::a_cluster_that_has_no_leader_yet_is_waited_for,
        store::a_frozen_member_is_soon_left,
    ]);
    let sites = Sites::default();
    all.extend(named![|name, proof| sites.single(name, proof);
        sessions::the_heartbeat_of_a_ttl_that_may_have_checkpoints_is_confirmed_after_it,
    ]);
    all.extend(consensus::fast_paths(&sites));
    all
}

pub(crate) fn group() -> Group {
    Group::waiting("locks", all(&Shared::default())).needs("etcd")
}
