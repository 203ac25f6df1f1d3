//! Faults of some of the nodes of a Redlock, and what must not come of it. Each trial has nodes of its own.

mod breaks;
pub(crate) mod child;
mod connecting;
mod grace;
mod leftovers;
mod one_bad;
mod overtaken;
mod quorum;
mod readers;
mod restarts;
mod site;
mod together;
mod users;
mod waiters;

use cerrojo_trials::{Theme, faults};
use libtest_mimic::Trial;

pub(crate) fn theme() -> Theme {
    Theme::waiting("faults", trials()).needs("redis-server")
}

fn trials() -> impl Iterator<Item = Trial> {
    let themes = [
        breaks::trials(),
        connecting::trials(),
        grace::trials(),
        leftovers::trials(),
        one_bad::trials(),
        faults::overtaken::trials::<site::Fleet>(&()),
        overtaken::trials(),
        quorum::trials(),
        readers::trials(),
        restarts::trials(),
        together::trials(),
        users::trials(),
        waiters::trials(),
    ];
    themes.into_iter().flatten()
}
