//! `late-write`: no process pauses, but a packet does.

use cerrojo::Instant;
use cerrojo_testbed::{Direction, Proxy};

use super::harness::{Attempt, Case, Expected, Part, Play, SHORT_TTL, Scenario, millis, seconds};
use crate::{client::Order, servers::Kind};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "late-write",
    sentence: "The holder's write lies in the network until the next holder has written.",
    cases,
    ttl: |_| SHORT_TTL,
    programs: &[],
    play,
};

const ABOUT: &str = "The write was sent in time, so no check in the client can help. \
                     GitHub once saw packets arrive 90 s late.";

fn cases() -> Vec<Case> {
    let case = |kind| Case::new(kind, Expected::LATE_WRITE);
    Kind::ALL.into_iter().map(case).flat_map(Case::both_ways).collect()
}

fn play(attempt: &Attempt<'_>) -> Play {
    let servers = attempt.servers()?;
    let scene = &attempt.begin(&servers.names(), &[SCENARIO.sentence, ABOUT])?;
    let (url, storage) = (servers.url(&servers.ports()), scene.stage.storage());
    let path = Proxy::start(storage.port())?;
    let mut first = Part::new(scene, 1, &url).storage_port(path.port()).enter()?;
    let mut second = Part::new(scene, 2, &url).ttl(attempt.ttl_max()).enter()?;

    first.acquire()?;
    first.read()?;
    let delay = scene.stage.fault("write held in the network", &[first.name()]);
    path.hold(Direction::ToServer)?;
    first.step("sends its write, and the network holds it back")?;
    first.tell(Order::Write { limit_ms: millis(scene.ttl / 4) })?;
    let sent = Instant::now();
    first.hear_write()?;
    first.step("gives up, and releases the lock")?;
    first.release()?;

    second.acquire()?;
    second.add_one()?;

    let (accesses, late) = (storage.accesses(), seconds(Instant::now().since(sent)));
    scene.step(format!("The write of client-1 reaches the storage after {late}."))?;
    path.heal()?;
    scene.await_that("the late write", || Ok(storage.accesses() > accesses))?;
    delay.end()?;
    Ok(scene.step("The storage answers, but client-1 no longer listens.")?)
}
