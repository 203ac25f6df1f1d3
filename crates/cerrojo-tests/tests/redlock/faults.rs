//! Faults of some of the nodes of a Redlock, and what must not come of it. Each test has nodes of its own.

mod batches;
pub(crate) mod child;
mod connecting;
mod grace;
mod leftovers;
mod lost_votes;
mod one_bad;
mod overtaken;
mod quorum;
mod readers;
mod restarts;
mod round_trips;
mod site;
mod users;
mod waiters;

use cerrojo_tests::{Group, faults};
use libtest_mimic::Trial;

pub(crate) fn group() -> Group {
    Group::waiting("faults", tests()).needs("redis-server")
}

fn tests() -> impl Iterator<Item = Trial> {
    let groups = [
        connecting::tests(),
        grace::tests(),
        leftovers::tests(),
        lost_votes::tests(),
        one_bad::tests(),
        faults::overtaken::tests::<site::Fleet>(&()),
        overtaken::tests(),
        quorum::tests(),
        readers::tests(),
        restarts::tests(),
        round_trips::tests(),
        batches::tests(),
        users::tests(),
        waiters::tests(),
    ];
    groups.into_iter().flatten()
}
