//! Faults of ZooKeeper's servers, of clients and of the network. Most tests come from `cerrojo_tests::consensus`.

pub(crate) mod site;
mod users;

use cerrojo_tests::{
    Group,
    consensus::{self, overtaken, renewals},
    named, rounds,
};
use libtest_mimic::Trial;

use self::site::Sites;

/// The tests of `consensus::owners` in which no request overtakes another. A ZooKeeper session does not allow that.
fn owners(sites: &Sites) -> Vec<Trial> {
    named![|name, proof| sites.calm(name, proof);
        renewals::whoever_keeps_a_lock_goes_on_though_others_renew_it,
        renewals::a_release_finds_a_lock_that_has_outlived_its_first_session,
        renewals::what_was_promised_stands_though_whoever_keeps_the_lock_is_cut_off,
        overtaken::the_give_back_of_a_dropped_acquire_does_not_overtake_it,
        overtaken::a_dropped_acquire_is_given_back_though_its_session_hangs,
        overtaken::a_break_means_who_held_the_lock_when_it_was_asked_for,
        overtaken::a_release_goes_on_when_the_reply_to_its_mark_is_lost,
    ]
}

pub(crate) fn group() -> Group {
    let sites = Sites::default();
    let mut all = consensus::tests(&sites, rounds(12, 200));
    all.push(consensus::many_faults(&sites, rounds(2, 60)));
    all.extend(owners(&sites));
    all.extend(users::tests(&sites));
    Group::waiting("faults", all).needs("zkServer.sh")
}
