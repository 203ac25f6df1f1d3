//! Faults of etcd's servers, of clients and of the network: the shared tests of `cerrojo_tests::consensus`, and etcd's
//! own.

mod expired;
mod full;
mod given_up;
pub(crate) mod site;
mod users;
mod writes;

use cerrojo_tests::{
    Group,
    consensus::{self, overtaken},
    named, rounds,
};

use self::site::Sites;

pub(crate) fn group() -> Group {
    let sites = Sites::default();
    let mut all = consensus::tests(&sites, rounds(12, 200));
    all.push(consensus::many_faults(&sites, rounds(2, 60)));
    all.extend(consensus::owners(&sites));
    all.extend(named![|name, proof| sites.apart(name, proof);
        overtaken::a_repeated_request_that_arrives_after_the_release_makes_no_entry,
    ]);
    all.extend(users::tests(&sites));
    all.extend(expired::tests(&sites));
    all.extend(full::tests(&sites));
    all.extend(given_up::tests(&sites));
    all.extend(writes::tests(&sites));
    Group::waiting("faults", all).needs("etcd")
}
