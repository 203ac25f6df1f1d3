//! `reply-after-pause`: the last example of Kleppmann's article.

use std::{io, time::Duration};

use cerrojo::AnyLocker;
use cerrojo_testbed::{Direction, RedisServer};

use super::harness::{
    Actor, Attempt, Case, Expected, LONG_TTL, Lock, NO_GRACE, Network, Nodes, Part, Play,
    SHORT_TTL, Scenario, Scene, comes_about, hand_over, missed, watching,
};
use crate::{
    blocking::block_on,
    client::{Order, Refusal, node_redlock},
    servers::Kind,
};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "reply-after-pause",
    sentence: "A client is stopped while five nodes grant its lock, and reads their answers after the TTL.",
    cases: || {
        vec![
            Case::new(Kind::Redlock, Expected::SAFE),
            Case::new(Lock::NodeRedlock, Expected::LATE_WRITE),
        ]
    },
    ttl: |_| SHORT_TTL,
    programs: &[],
    play,
};

/// How long five requests may take to arrive.
const ARRIVAL: Duration = Duration::from_secs(5);

fn play(attempt: &Attempt<'_>) -> Play {
    let nodes = Nodes::start(attempt, |_| RedisServer::builder())?;
    if attempt.case.lock != Lock::NodeRedlock {
        nodes
            .ports()
            .into_iter()
            .try_for_each(|port| load_scripts(&nodes.url(&[port], NO_GRACE)))?;
    }
    let scene = &attempt.begin(&nodes.names, &[SCENARIO.sentence, &about(attempt.case.lock)])?;
    watching(scene, &nodes, || story(scene, &nodes, &attempt.choices().order(nodes.names.len())))
}

/// Takes another lock once. As on a node that is in use, a vote then needs only one round trip.
fn load_scripts(url: &str) -> io::Result<()> {
    block_on(async { AnyLocker::connect(url).await?.acquire("warm-up").await?.release().await })
}

fn about(lock: Lock) -> String {
    match node_redlock::version().filter(|_| lock == Lock::NodeRedlock) {
        Some(version) => format!(
            "node-redlock {version} returns a lock whose `expiration` has passed. A caller that \
             compares it with the clock would notice. This one starts to work."
        ),
        None => "Cerrojo reads its clock after the answers, and gives the grant back.".to_owned(),
    }
}

/// The answers reach the stopped client in this `order`.
fn story(scene: &Scene<'_>, nodes: &Nodes<'_>, order: &[usize]) -> Play {
    let network = Network::to(&nodes.ports())?;
    let mut first = Actor::enter(scene, 1, &nodes.url(&network.ports(), NO_GRACE))?;
    let second = Part::new(scene, 2, &nodes.url(&nodes.ports(), NO_GRACE));
    let mut second = second.ttl(LONG_TTL).enter()?;

    network.at(order, |path| path.hold(Direction::ToClient))?;
    first.step("asks all five nodes for the lock")?;
    first.tell(Order::TryAcquire)?;
    if !comes_about(ARRIVAL, || Ok(leases(scene, nodes)? == order.len()))? {
        return missed("the five nodes did not have the lease at one time");
    }
    let pause = scene.stage.fault("SIGSTOP", &[first.name()]);
    first.child.freeze()?;
    network.at(order, |path| path.flow(Direction::ToClient))?;
    scene.step("All five grant it. client-1 is stopped before it reads their answers.")?;

    scene.await_that("the end of the lease", || Ok(leases(scene, nodes)? == 0))?;
    scene.step("The lease ends on all five.")?;
    second.acquire()?;
    second.read()?;

    first.step("wakes, and reads five times \"granted\"")?;
    pause.end()?;
    first.child.thaw()?;
    wake(scene, &mut first, &mut second)
}

/// How many nodes have a lease.
fn leases(scene: &Scene<'_>, nodes: &Nodes<'_>) -> io::Result<usize> {
    nodes.all().map(|node| nodes.has_lease(scene, node).map(usize::from)).sum()
}

fn wake(scene: &Scene<'_>, first: &mut Actor<'_>, second: &mut Actor<'_>) -> Play {
    let refusal = first.hear_grant()?;
    if scene.case.lock == Lock::NodeRedlock {
        let is_expired = first.expired_for.is_some();
        scene.expect("acquire returned a lock whose expiration had passed", is_expired);
    } else {
        scene.expect("client-1 refused the grant", refusal == Some(Refusal::Expired));
    }
    if refusal.is_some() {
        return hand_over(second, first);
    }
    first.add_one()?;
    second.write()?;
    Ok(second.release()?)
}
