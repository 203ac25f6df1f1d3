//! `clock-jump`: a server that ends leases by its wall clock ends them early or late.

use std::{io, time::Duration};

use cerrojo::Instant;
use cerrojo_testbed::RedisServer;

use super::harness::{
    Actor, Attempt, Case, Cast, Expected, LONG_TTL, NO_GRACE, Nodes, Part, Play, SHORT_TTL,
    Scenario, Scene, contest, missed, nanos, seconds, watching,
};
use crate::{interrupt, servers::Kind, stage::OpenFault};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "clock-jump",
    sentence: "The wall clock of a lock server jumps while the lock is held.",
    cases,
    ttl: |case| if case.is(AHEAD) { LONG_TTL } else { SHORT_TTL },
    programs: &[],
    play,
};

const AHEAD: &str = "ahead";
const BACK: &str = "back";

/// Several of ZooKeeper's ticks, at each of which it looks for sessions that have ended.
const TICKS: Duration = Duration::from_secs(1);

/// Longer than the lab waits for a grant.
const HOUR: Duration = Duration::from_secs(3600);

/// Longer than the 10 s that a client of MySQL allows for the server's clock, which it reads in whole seconds.
const BEYOND_MARGIN: Duration = Duration::from_secs(15);

fn cases() -> Vec<Case> {
    let ahead = |kind, expected| Case::new(kind, expected).variant(AHEAD);
    let back = |kind| Case::new(kind, Expected::SAFE).variant(BACK);
    let by_clock = |kind| ahead(kind, Expected::TWO_HOLDERS).both_ways().chain([back(kind)]);
    let kinds = [Kind::Redlock, Kind::Redis, Kind::Postgres, Kind::MySql];
    let by_clock = kinds.into_iter().flat_map(by_clock);
    by_clock.chain([ahead(Kind::ZooKeeper, Expected::SAFE)]).collect()
}

fn play(attempt: &Attempt<'_>) -> Play {
    let effect = match attempt.kind() {
        Kind::ZooKeeper => "ZooKeeper times sessions by a monotonic clock, so nothing changes.",
        Kind::MySql if attempt.case.is(AHEAD) => {
            "After a jump of more than 10 s, a new client can take a live lease for an old one."
        }
        _ if attempt.case.is(AHEAD) => "A jump ahead ends the lease there, and nobody is told.",
        Kind::Postgres | Kind::MySql => {
            "A jump back is safe. A dead holder's lease ends one TTL after the next request."
        }
        _ => "A jump back is safe, but the lease of a dead holder blocks the lock for longer.",
    };
    let about = [SCENARIO.sentence, effect];
    match attempt.kind() {
        Kind::Redis | Kind::Redlock => on_redis(attempt, &about),
        _ => on_shared_servers(attempt, &about),
    }
}

/// The clock that jumps.
struct Clock<'a> {
    server: &'a str,
    set: &'a dyn Fn(i64) -> io::Result<()>,
    /// Whether the server still has the lease, where the lab can see that.
    has_lease: &'a dyn Fn() -> io::Result<bool>,
}

fn on_redis(attempt: &Attempt<'_>, about: &[&str]) -> Play {
    let (cast, plain) = (Cast::of(attempt), RedisServer::builder);
    let like = |place| if place == cast.shared { plain().clock_skew() } else { plain() };
    let nodes = Nodes::start(attempt, like)?;
    let scene = &attempt.begin(&nodes.names, about)?;
    let (server, node) = nodes.at(cast.shared)?;
    let set = &|ahead_ns| node.set_clock_nanos(ahead_ns);
    let clock = Clock { server, set, has_lease: &|| nodes.has_lease(scene, node) };
    watching(scene, &nodes, || {
        // Both cuts last to the end of the run.
        let (network, _cut) = nodes.network(scene, &cast, 1)?;
        let mut first = Actor::enter(scene, 1, &nodes.url(&network.ports(), NO_GRACE))?;
        let jump = hold_and_jump(scene, &mut first, &clock)?;
        let (network, _cut) = nodes.network(scene, &cast, 2)?;
        follow(scene, &mut first, &nodes.url(&network.ports(), NO_GRACE), jump)
    })
}

fn on_shared_servers(attempt: &Attempt<'_>, about: &[&str]) -> Play {
    let servers = attempt.servers()?;
    // Only a leader ends sessions.
    let (names, place) = (servers.names(), servers.leader()?.unwrap_or_default());
    let scene = &attempt.begin(&names, about)?;
    let (server, url) =
        (names.get(place).map_or("", String::as_str), servers.url(&servers.ports()));
    let set = &|ahead_ns| servers.set_clock(place, ahead_ns);
    let mut first = Actor::enter(scene, 1, &url)?;
    let jump = hold_and_jump(scene, &mut first, &Clock { server, set, has_lease: &|| Ok(true) })?;
    if attempt.kind() == Kind::ZooKeeper {
        interrupt::sleep(TICKS)?;
    }
    follow(scene, &mut first, &url, jump)?;
    Ok(set(0)?)
}

struct Jump {
    length: Duration,
    /// Before client-1 asked for the lock.
    asked: Instant,
    fault: OpenFault,
}

/// Whether this is a jump back on a store that does not lengthen its leases by the jump.
fn is_bounded(scene: &Scene<'_>) -> bool {
    scene.case.is(BACK) && matches!(scene.case.lock.kind(), Kind::Postgres | Kind::MySql)
}

fn hold_and_jump(scene: &Scene<'_>, first: &mut Actor<'_>, clock: &Clock<'_>) -> Play<Jump> {
    let length = match scene.case.lock.kind() {
        _ if is_bounded(scene) => HOUR,
        Kind::MySql => scene.ttl + BEYOND_MARGIN,
        _ => scene.ttl + scene.ttl / 2,
    };
    let asked = Instant::now();
    first.acquire()?;
    first.read()?;
    let (way, sign) = if scene.case.is(AHEAD) { (AHEAD, 1) } else { (BACK, -1) };
    if way == BACK {
        first.child.kill()?;
        first.step("is killed")?;
    }
    let fault = scene.stage.fault(format!("clock {} {way}", seconds(length)), &[clock.server]);
    (clock.set)(sign * nanos(length))?;
    scene.step(format!("The clock of {} jumps {way} by {}.", clock.server, seconds(length)))?;
    if way == BACK && !(clock.has_lease)()? {
        return missed("the lease had ended before the clock jumped");
    }
    Ok(Jump { length, asked, fault })
}

fn follow(scene: &Scene<'_>, first: &mut Actor<'_>, url: &str, jump: Jump) -> Play {
    let mut second = Part::new(scene, 2, url).ttl(LONG_TTL).enter()?;
    if scene.case.is(BACK) {
        second.acquire()?;
        // A tenth of the TTL is left to the servers' rounding.
        let (lasted, ttl) = (Instant::now().since(jump.asked), scene.ttl * 9 / 10);
        if is_bounded(scene) {
            let is_so = (ttl..jump.length).contains(&lasted);
            scene.expect("the lease lasted for its TTL, and not for the length of the jump", is_so);
        } else {
            let is_so = lasted > ttl + jump.length;
            scene.expect("the lease outlasted its TTL by the length of the jump", is_so);
        }
        second.add_one()?;
    } else {
        let was_refused = contest(first, &mut second)?;
        if scene.case.expected == Expected::SAFE {
            scene.expect("client-2 was refused until client-1 released the lock", was_refused);
        }
    }
    Ok(jump.fault.end()?)
}
