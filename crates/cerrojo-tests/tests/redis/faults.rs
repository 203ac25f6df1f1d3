//! Faults of a Redis server, of the network, and of other writers: every call ends in time, a lock that
//! is lost reads lost, and all works again once the cause is gone. Each test has servers of its own.

pub(crate) mod child;
mod cluster;
mod failover;
mod hang;
mod keys;
mod late;
mod outage;
mod refused;
mod round_trips;
mod settings;
mod site;

use cerrojo_tests::{Group, faults};
use libtest_mimic::Trial;

use self::site::Site;

pub(crate) fn group() -> Group {
    Group::waiting("faults", tests()).needs("redis-server")
}

fn tests() -> impl Iterator<Item = Trial> {
    let groups = [
        faults::outage::tests::<Site>(&()),
        faults::hang::tests::<Site>(&()),
        faults::overtaken::tests::<Site>(&()),
        cluster::tests(),
        failover::tests(),
        hang::tests(),
        keys::tests(),
        late::tests(),
        outage::tests(),
        refused::tests(),
        round_trips::tests(),
        settings::tests(),
    ];
    groups.into_iter().flatten()
}
