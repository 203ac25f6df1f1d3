//! Faults of a PostgreSQL server, of a pooler, and of the network: every call ends in time, a lock that is lost
//! reads lost, and all works again once the cause is gone. Servers that are broken on purpose are a test's own; the others share
//! one, with a table for each.

pub(crate) mod clocks;
mod late;
mod listening;
mod outage;
mod pooler;
mod refused;
mod site;
mod standby;
mod tables;
mod tls;
mod unknown_outcome;

use cerrojo_testbed::{Disk, need};
use cerrojo_tests::{Group, faults};
use libtest_mimic::Trial;

use self::site::Site;
use crate::server::Shared;

pub(crate) fn group() -> Group {
    Group::waiting("faults", tests()).needs("postgres")
}

fn tests() -> Vec<Trial> {
    let shared = Shared::default();
    let groups = [
        faults::outage::tests::<Site>(&shared),
        faults::hang::tests::<Site>(&shared),
        faults::overtaken::tests::<Site>(&shared),
        clocks::tests(&shared),
        unknown_outcome::tests(&shared),
        outage::tests(&shared),
        late::tests(&shared),
        listening::tests(&shared),
        refused::tests(&shared),
        standby::tests(),
        tables::tests(&shared),
        tls::tests(&shared),
    ];
    let mut all: Vec<_> = groups.into_iter().flatten().collect();
    all.extend(ignored_if(need("pgbouncer").is_ignored(), pooler::tests(&shared)));
    all.extend(ignored_if(Disk::unavailable().is_some(), outage::disk_tests()));
    all
}

fn ignored_if(is_ignored: bool, tests: Vec<Trial>) -> impl Iterator<Item = Trial> {
    tests.into_iter().map(move |test| test.with_ignored_flag(is_ignored))
}
