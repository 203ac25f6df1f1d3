//! Faults of a Redis server, of the network, and of other writers: every call ends in time, a lock that
//! is lost reads lost, and all works again once the cause is gone. Each trial has servers of its own.

pub(crate) mod child;
mod cluster;
mod failover;
mod hang;
mod keys;
mod late;
mod outage;
mod overtaken;
mod refused;
mod replicas;
mod room;
mod sentinels;
mod settings;
mod site;
mod strangers;

use cerrojo_trials::{Theme, faults};
use libtest_mimic::Trial;

use self::site::Site;

pub(crate) fn theme() -> Theme {
    Theme::waiting("faults", trials()).needs("redis-server")
}

fn trials() -> impl Iterator<Item = Trial> {
    let themes = [
        faults::outage::trials::<Site>(&()),
        faults::hang::trials::<Site>(&()),
        faults::overtaken::trials::<Site>(&()),
        cluster::trials(),
        failover::trials(),
        hang::trials(),
        keys::trials(),
        late::trials(),
        outage::trials(),
        overtaken::trials(),
        refused::trials(),
        replicas::trials(),
        room::trials(),
        sentinels::trials(),
        settings::trials(),
        strangers::trials(),
    ];
    themes.into_iter().flatten()
}
