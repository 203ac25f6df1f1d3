//! Faults of a PostgreSQL server, of a pooler, and of the network: every call ends in time, a lock that is lost
//! reads lost, and all works again once the cause is gone. Servers that are broken on purpose are a trial's own; the others share
//! one, with a table for each.

mod abandoned;
pub(crate) mod child;
mod clocks;
mod hang;
mod late;
mod listening;
mod looks;
mod outage;
mod overtaken;
mod password;
mod pooler;
mod refused;
mod room;
mod site;
mod standby;
mod tables;
mod tls;
mod unknown_outcome;

use cerrojo_testbed::{Disk, need};
use cerrojo_trials::{Theme, faults};
use libtest_mimic::Trial;

use self::site::Site;
use crate::server::Shared;

pub(crate) fn theme() -> Theme {
    Theme::waiting("faults", trials()).needs("postgres")
}

fn trials() -> Vec<Trial> {
    let shared = Shared::default();
    let themes = [
        faults::outage::trials::<Site>(&shared),
        faults::hang::trials::<Site>(&shared),
        faults::overtaken::trials::<Site>(&shared),
        clocks::trials(&shared),
        unknown_outcome::trials(&shared),
        hang::trials(&shared),
        late::trials(&shared),
        listening::trials(&shared),
        outage::trials(&shared),
        overtaken::trials(&shared),
        abandoned::trials(),
        password::trials(&shared),
        refused::trials(&shared),
        standby::trials(),
        tables::trials(&shared),
        tls::trials(&shared),
    ];
    let mut all: Vec<_> = themes.into_iter().flatten().collect();
    all.extend(ignored_if(need("pgbouncer").is_ignored(), pooler::trials(&shared)));
    all.extend(ignored_if(Disk::unavailable().is_some(), room::trials()));
    all
}

fn ignored_if(is_ignored: bool, trials: Vec<Trial>) -> impl Iterator<Item = Trial> {
    trials.into_iter().map(move |trial| trial.with_ignored_flag(is_ignored))
}
