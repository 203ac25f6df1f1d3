//! `crash-before-fsync`: a grant that was not on the disk is forgotten.

use std::{io, time::Duration};

use cerrojo_testbed::{RedisBuilder, RedisServer};

use super::harness::{
    Actor, Attempt, Case, Cast, Expected, LONG_TTL, NO_GRACE, Nodes, Play, Scenario, Scene,
    challenge, hand_over, missed, nanos, watching,
};
use crate::{client::Refusal, interrupt, servers::Kind, stage::PATIENCE};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "crash-before-fsync",
    sentence: "A Redis node loses power after it has granted the lock, and is back at once.",
    cases,
    ttl: |_| LONG_TTL,
    programs: &[],
    play,
};

/// The node's `appendfsync`, and whether Redlock's clients keep the grace period.
#[derive(Clone, Copy, Debug)]
struct Variant {
    name: &'static str,
    fsync: &'static str,
    has_grace: bool,
}

const VARIANTS: [Variant; 6] = [
    Variant { name: "fsync-always", fsync: "always", has_grace: false },
    Variant { name: "fsync-everysec", fsync: "everysec", has_grace: false },
    Variant { name: "fsync-no", fsync: "no", has_grace: false },
    Variant { name: "fsync-always-with-grace", fsync: "always", has_grace: true },
    Variant { name: "fsync-everysec-with-grace", fsync: "everysec", has_grace: true },
    Variant { name: "fsync-no-with-grace", fsync: "no", has_grace: true },
];

/// Longer than any run, and than any grace period here.
const HOUR: Duration = Duration::from_secs(3600);

impl Variant {
    fn keeps_grant(self) -> bool {
        self.fsync == "always"
    }

    /// `None`: a second client gets the lock.
    fn refusal(self, kind: Kind) -> Option<Refusal> {
        // The second client reaches only one of the holder's Redlock nodes.
        let kept = if kind == Kind::Redlock { Refusal::Split } else { Refusal::Taken };
        self.keeps_grant().then_some(kept).or(self.has_grace.then_some(Refusal::Grace))
    }

    fn case(self, kind: Kind) -> Case {
        let expected = self.refusal(kind).map_or(Expected::TWO_HOLDERS, |_| Expected::SAFE);
        Case::new(kind, expected).variant(self.name)
    }

    fn about(self, kind: Kind) -> String {
        let second = match self.fsync {
            "everysec" => " The lab stretches the second between two syncs over the whole run.",
            _ => "",
        };
        let grace = match (kind, self.has_grace) {
            (Kind::Redis, _) => "",
            (_, true) => {
                " The clients keep the grace period, as they do by default. All nodes count as an hour old."
            }
            (_, false) => " The grace period is turned off.",
        };
        format!("It runs with `appendfsync {}`.{second}{grace}", self.fsync)
    }

    fn node(self, is_crashed: bool) -> RedisBuilder {
        let mut node = RedisServer::builder();
        if self.has_grace || is_crashed && self.fsync == "everysec" {
            node = node.clock_skew();
        }
        if is_crashed {
            node = node.power_loss().option("appendonly", "yes").option("appendfsync", self.fsync);
        }
        node
    }
}

fn cases() -> Vec<Case> {
    let redlock = VARIANTS.iter().map(|variant| variant.case(Kind::Redlock));
    let single = VARIANTS.iter().filter(|variant| !variant.has_grace);
    redlock.chain(single.map(|variant| variant.case(Kind::Redis))).collect()
}

fn play(attempt: &Attempt<'_>) -> Play {
    let variant = VARIANTS.into_iter().find(|variant| attempt.case.is(variant.name));
    let (variant, cast) =
        (variant.ok_or_else(|| io::Error::other("no variant"))?, Cast::of(attempt));
    let nodes = Nodes::start(attempt, |place| variant.node(place == cast.shared))?;
    // New nodes would wait for a whole grace period. Their uptime goes by the wall clock.
    let age = if variant.has_grace { HOUR } else { Duration::ZERO };
    if variant.has_grace {
        nodes.all().try_for_each(|node| set_age(node, age))?;
    }
    if variant.fsync == "everysec" {
        postpone_sync(nodes.at(cast.shared)?.1, age)?;
    }
    let scene =
        &attempt.begin(&nodes.names, &[SCENARIO.sentence, &variant.about(attempt.kind())])?;
    watching(scene, &nodes, || story(scene, &nodes, &cast, variant))
}

fn set_age(node: &RedisServer, age: Duration) -> io::Result<()> {
    node.set_clock_nanos(nanos(age))?;
    await_info(node, "uptime_in_seconds", |uptime| {
        uptime.abs_diff(age.as_secs()) < HOUR.as_secs() / 2
    })
}

/// Redis syncs again when its clock is a second past the last sync. So one sync is made an hour in the future.
fn postpone_sync(node: &RedisServer, age: Duration) -> io::Result<()> {
    let await_syncs = || await_info(node, "aof_pending_bio_fsync", |pending| pending == 0);
    await_syncs()?;
    set_age(node, age + HOUR)?;
    node.command(&["SET", "synced", "yes"])?;
    await_syncs()?;
    set_age(node, age)
}

fn await_info(node: &RedisServer, field: &str, is_wanted: impl Fn(u64) -> bool) -> io::Result<()> {
    let look = || Ok(node.info(field)?.parse().is_ok_and(&is_wanted).then_some(()));
    interrupt::await_that(&format!("Redis' {field}"), PATIENCE, look)
}

fn story(scene: &Scene<'_>, nodes: &Nodes<'_>, cast: &Cast, variant: Variant) -> Play {
    let options = if variant.has_grace { "" } else { NO_GRACE };
    // This cut lasts to the end of the run.
    let (network, _cut) = nodes.network(scene, cast, 1)?;
    let mut first = Actor::enter(scene, 1, &nodes.url(&network.ports(), options))?;
    first.acquire()?;
    first.read()?;
    let has_lease = crash(scene, nodes, cast.shared)?;
    first.require_lock()?;
    if has_lease && !variant.keeps_grant() {
        return missed("the grant reached the disk before the power failed");
    }

    let (network, cut) = nodes.network(scene, cast, 2)?;
    let mut second = Actor::enter(scene, 2, &nodes.url(&network.ports(), options))?;
    let refusal = challenge(&mut first, &mut second)?;
    if let Some(wanted) = variant.refusal(scene.case.lock.kind()) {
        let why = if wanted == Refusal::Grace { "had no vote" } else { "had kept the grant" };
        scene
            .expect(format!("client-2 was refused, since the node {why}"), refusal == Some(wanted));
    }
    if refusal.is_some() {
        if let Some(cut) = cut {
            network.heal()?;
            cut.end()?;
            second.step("can reach all nodes again")?;
        }
        hand_over(&mut first, &mut second)?;
    }
    Ok(())
}

/// Returns whether the node still has the lease.
fn crash(scene: &Scene<'_>, nodes: &Nodes<'_>, place: usize) -> io::Result<bool> {
    let (name, node) = nodes.at(place)?;
    let fault = scene.stage.fault("power loss", &[name]);
    node.lose_power()?;
    node.restart()?;
    fault.end()?;
    let has_lease = nodes.has_lease(scene, node)?;
    let with = if has_lease { "with" } else { "without" };
    scene.step(format!("{name} loses power, and comes back {with} the lease."))?;
    Ok(has_lease)
}
