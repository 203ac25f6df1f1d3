//! `pause`: the first example of Kleppmann's article.

use super::harness::{Attempt, Case, Expected, Part, Play, SHORT_TTL, Scenario};
use crate::{
    client::{Executor, Order},
    servers::Kind,
};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "pause",
    sentence: "The holder stands still past its TTL, between its last check and its write.",
    cases,
    ttl: |_| SHORT_TTL,
    programs: &[],
    play,
};

const SIGSTOP: &str = "sigstop";
const BLOCKED: &str = "blocked-executor";

const ABOUT: &str = "No lock can stop the write that follows. Only a fence at the storage can.";

fn cases() -> Vec<Case> {
    let ways =
        |kind| [SIGSTOP, BLOCKED].map(|way| Case::new(kind, Expected::LATE_WRITE).variant(way));
    Kind::ALL.into_iter().flat_map(ways).flat_map(Case::both_ways).collect()
}

fn play(attempt: &Attempt<'_>) -> Play {
    let servers = attempt.servers()?;
    let scene = &attempt.begin(&servers.names(), &[SCENARIO.sentence, ABOUT])?;
    let (url, is_stopped) = (servers.url(&servers.ports()), attempt.case.is(SIGSTOP));
    let (executor, what, does) = match is_stopped {
        true => (Executor::Threads, "SIGSTOP", "is stopped by SIGSTOP"),
        false => {
            (Executor::OneThread, "blocked executor", "blocks the only thread of its executor")
        }
    };
    let mut first = Part::new(scene, 1, &url).executor(executor).enter()?;
    let mut second = Part::new(scene, 2, &url).ttl(attempt.ttl_max()).enter()?;

    first.acquire()?;
    first.read()?;
    first.check_and_stop()?;
    let pause = scene.stage.fault(what, &[first.name()]);
    if is_stopped {
        first.child.freeze()?;
    }
    first.step(&format!("has checked its lock, and {does}"))?;

    second.acquire()?;
    second.add_one()?;

    first.step("goes on where it stood")?;
    pause.end()?;
    first.tell(Order::Proceed)?;
    first.child.thaw()?;
    let is_sure = first.hear_write()?;
    scene.expect("client-1 saw the loss at its next check, after the write", !is_sure);
    Ok(first.release()?)
}
