//! `partition`: clients compete for the counter's lock while the network is cut.

use std::io;

use cerrojo_testbed::Direction::{self, ToClient, ToServer};

use super::{
    harness::{
        Actor, Attempt, Case, Expected, Network, Play, SHORT_TTL, Scenario, Scene, listed, missed,
    },
    split_brain,
};
use crate::{
    client::Order,
    judge::{
        LIMIT,
        Ruling::{Holds, Violated},
        judge,
    },
    servers::{Kind, Servers, Way},
};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "partition",
    sentence: "Under load, the network parts a client from the servers, or the servers from each other.",
    cases,
    ttl: |case| if case.is(SPLIT_BRAIN) { split_brain::TTL } else { SHORT_TTL },
    programs: &[],
    play,
};

/// The variants that cut the holder off, each with what is held back.
const CLIENT_CUTS: [(&str, &[Direction], &str); 3] = [
    ("client-out", &[ToServer], "its requests"),
    ("client-in", &[ToClient], "the replies to it"),
    ("client-both", &[ToServer, ToClient], "its requests and their replies"),
];

/// The variants that cut the leader off.
const LEADER_CUTS: [(&str, Way, &str); 3] = [
    ("leader-out", Way::Out, "what it sends to its peers"),
    ("leader-in", Way::In, "what its peers send to it"),
    ("leader-both", Way::Both, "all traffic with its peers"),
];

const SPLIT_BRAIN: &str = "split-brain";

const CLIENTS: usize = 3;

/// How many more cycles of each client count as progress.
const CYCLES: u64 = 2;

fn cases() -> Vec<Case> {
    let safe = |kind, name| Case::new(kind, Expected::SAFE).variant(name).fenced();
    let with_servers = Kind::ALL.into_iter().filter(|kind| *kind != Kind::Local);
    let clients = with_servers.flat_map(|kind| CLIENT_CUTS.map(|(name, ..)| safe(kind, name)));
    let leaders = |kind| LEADER_CUTS.map(|(name, ..)| safe(kind, name));
    let leaders = [Kind::Etcd, Kind::ZooKeeper].into_iter().flat_map(leaders);
    let split_brain = Case::new(Kind::Redis, Expected::TWO_HOLDERS).variant(SPLIT_BRAIN);
    clients.chain(leaders).chain([split_brain]).collect()
}

fn play(attempt: &Attempt<'_>) -> Play {
    let is_it = |name| attempt.case.is(name);
    if let Some((_, directions, held)) = CLIENT_CUTS.into_iter().find(|cut| is_it(cut.0)) {
        return cut_client(attempt, directions, held);
    }
    match LEADER_CUTS.into_iter().find(|cut| is_it(cut.0)) {
        Some((_, way, held)) => cut_leader(attempt, way, held),
        None => split_brain::play(attempt),
    }
}

fn cut_client(attempt: &Attempt<'_>, directions: &[Direction], held: &str) -> Play {
    let (servers, mut choices) = (attempt.servers()?, attempt.choices());
    let about = "The holder is cut off. It must see its loss before the others go on without it.";
    let scene = &attempt.begin(&servers.names(), &[SCENARIO.sentence, about])?;
    let (network, place) = (Network::to(&servers.ports())?, choices.below(CLIENTS));
    let ports = |at| if at == place { network.ports() } else { servers.ports() };
    let mut others = start_load(scene, |at| servers.url(&ports(at)))?;
    let mut holder = others.remove(place);
    holder.ask(Order::Rest)?;
    holder.acquire()?;
    holder.read()?;

    let (cut, order) =
        (scene.stage.fault("cut off", &[holder.name()]), choices.order(ports(0).len()));
    network.at(&order, |path| directions.iter().try_for_each(|way| path.hold(*way)))?;
    holder.require_lock()?;
    holder.step(&format!("is cut off: the network holds back {held}"))?;
    let has_seen_loss = || Ok(!holder.status()?.is_sure);
    if scene.expect_soon("the holder that was cut off saw its loss", has_seen_loss)? {
        holder.step("sees its loss, and does not write")?;
    }
    holder.ask(Order::RunCycles)?;
    expect_progress(scene, &mut others, "during the cut")?;

    network.heal()?;
    cut.end()?;
    others.insert(place, holder);
    finish(scene, others)
}

fn cut_leader(attempt: &Attempt<'_>, way: Way, held: &str) -> Play {
    let servers = attempt.servers()?;
    let about = "The leader is cut off, but clients still reach it. The other two elect a new one.";
    let scene = &attempt.begin(&servers.names(), &[SCENARIO.sentence, about])?;
    let mut clients = start_load(scene, |_| url_in_order(&*servers, attempt))?;

    let leader = servers.leader()?.unwrap_or_default();
    let name = servers.names().into_iter().nth(leader).unwrap_or_default();
    let cut = scene.stage.fault("cut off from its peers", &[&name]);
    servers.isolate(leader, way)?;
    scene.step(format!("The leader {name} is cut off: the network holds back {held}."))?;
    let is_replaced = || Ok(servers.leader().is_ok_and(|now| now != Some(leader)));
    if scene.expect_soon("another server became the leader", is_replaced)? {
        scene.step("Another server leads.")?;
    }
    expect_progress(scene, &mut clients, "during the cut")?;

    servers.rejoin()?;
    cut.end()?;
    finish(scene, clients)
}

/// The seed chooses the order in which the clients list the servers.
fn url_in_order(servers: &dyn Servers, attempt: &Attempt<'_>) -> String {
    let ports = servers.ports();
    let order = attempt.choices().order(ports.len());
    servers.url(&order.iter().filter_map(|at| ports.get(*at).copied()).collect::<Vec<_>>())
}

fn start_load<'a>(scene: &'a Scene<'a>, url: impl Fn(usize) -> String) -> Play<Vec<Actor<'a>>> {
    let enter = |at| Actor::enter(scene, at + 1, &url(at));
    let mut clients = (0..CLIENTS).map(enter).collect::<Play<Vec<_>>>()?;
    scene.step("Three clients compete for the lock: each acquires, reads, writes and releases.")?;
    clients.iter_mut().try_for_each(|client| client.ask(Order::RunCycles).map(drop))?;
    scene.await_that("the first cycles", || {
        Ok(cycles(&mut clients)?.iter().all(|done| *done > 0))
    })?;
    Ok(clients)
}

fn cycles(clients: &mut [Actor<'_>]) -> io::Result<Vec<u64>> {
    clients.iter_mut().map(|client| Ok(client.status()?.cycles)).collect()
}

fn expect_progress(scene: &Scene<'_>, clients: &mut [Actor<'_>], when: &str) -> io::Result<()> {
    let (names, before) = (listed(clients.iter().map(Actor::name), "and"), cycles(clients)?);
    let is_ahead = |(now, before): (&u64, &u64)| *now >= before + CYCLES;
    let look = || Ok(cycles(clients)?.iter().zip(&before).all(is_ahead));
    let text = format!("{names} made progress {when}");
    if scene.expect_soon(&text, look)? {
        scene.step(format!("{names} have made progress {when}."))?;
    }
    Ok(())
}

fn finish(scene: &Scene<'_>, mut clients: Vec<Actor<'_>>) -> Play {
    scene.step("The network heals.")?;
    expect_progress(scene, &mut clients, "after the healing")?;
    let mut late_writes = 0;
    for client in &mut clients {
        client.ask(Order::Rest)?;
        late_writes += client.status()?.late_writes;
    }
    drop(clients);
    // A late write belongs to the scenario `pause`, and only a fence would make it safe.
    if late_writes > 0 && !scene.case.has_fence && has_only_lost_updates(scene)? {
        return missed("a client stood still between its last check and its write");
    }
    Ok(())
}

fn has_only_lost_updates(scene: &Scene<'_>) -> io::Result<bool> {
    let judgement = judge(&scene.stage.read()?, LIMIT);
    Ok(judgement.verdicts().map(|(_, verdict)| verdict.ruling()) == [Holds, Holds, Violated])
}
