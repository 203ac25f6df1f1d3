//! Faults of etcd's servers, of clients, and of the network, on clusters of three: no update is lost, a dead holder is
//! followed in time, and nothing is left behind. The trials are those of all stores of the kind; servers that are broken on purpose are a trial's own.

mod room;
pub(crate) mod site;
mod users;
mod writes;

use cerrojo_trials::{Theme, consensus, rounds};

use self::site::Sites;

pub(crate) fn theme() -> Theme {
    let sites = Sites::default();
    let mut all = consensus::trials(&sites, rounds(12, 200));
    all.push(consensus::many_faults(&sites, rounds(2, 60)));
    all.extend(consensus::owners(&sites));
    all.extend(users::trials(&sites));
    all.extend(room::trials(&sites));
    all.extend(writes::trials(&sites));
    Theme::waiting("faults", all).needs("etcd")
}
