//! `leader-loss`: a consensus service keeps its grants when its leader goes.

use super::harness::{Actor, Attempt, Case, Expected, LONG_TTL, Play, Scenario, contest};
use crate::servers::Kind;

pub(super) const SCENARIO: Scenario = Scenario {
    name: "leader-loss",
    sentence: "The leader of three servers fails while the lock is held.",
    cases: || {
        let case = |kind, name| Case::new(kind, Expected::SAFE).variant(name).fenced();
        let cases = |kind| [case(kind, KILLED), case(kind, "frozen")];
        [Kind::Etcd, Kind::ZooKeeper].into_iter().flat_map(cases).collect()
    },
    ttl: |_| LONG_TTL,
    programs: &[],
    play,
};

const KILLED: &str = "killed";

const ABOUT: &str = "A majority has the grant, so the new leader has it too. Tokens go on rising.";

fn play(attempt: &Attempt<'_>) -> Play {
    let servers = attempt.servers()?;
    let (names, url) = (servers.names(), servers.url(&servers.ports()));
    let scene = &attempt.begin(&names, &[SCENARIO.sentence, ABOUT])?;
    let (mut first, mut second) = (Actor::enter(scene, 1, &url)?, Actor::enter(scene, 2, &url)?);
    first.acquire()?;
    first.read()?;

    let (leader, what) =
        (servers.leader()?.unwrap_or_default(), attempt.case.variant.unwrap_or(KILLED));
    let name = names.get(leader).map_or("", String::as_str);
    let _down = scene.stage.fault(what, &[name]);
    if what == KILLED { servers.kill(leader) } else { servers.freeze(leader) }?;
    scene.step(format!("The leader {name} is {what}."))?;
    let is_replaced = || Ok(servers.leader().is_ok_and(|now| now != Some(leader)));
    scene.await_that("another leader", is_replaced)?;
    scene.step("Another server leads.")?;

    let was_refused = contest(&mut first, &mut second)?;
    scene.expect("client-1 kept its lock under the new leader", was_refused);
    scene.expect("the new leader gave a greater token", second.token > first.token);
    // An old etcd that wakes up may revoke the leases of the next case.
    if what != KILLED {
        servers.kill(leader)?;
    }
    attempt.pool.note_down(attempt.kind(), leader);
    Ok(())
}
