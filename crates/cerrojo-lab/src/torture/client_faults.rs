//! Forces one fault on one worker.
//!
//! Each fault is aimed at a step: the worker goes there, says so, and waits until the fault is in force.

use std::{io, sync::Arc, time::Duration};

use super::{
    crew::Worker,
    links::{Ending, ROUND_TRIPS_MS, SENT_WITHIN},
    messages::Cycle,
    schedule::{ClientFault, Drawn, FaultKind},
};
use crate::{interrupt::sleep, stage::Stage};

/// A worker may not reach its step, as while a server is down. After this time the fault comes wherever the worker is.
const AIM_LIMIT: Duration = Duration::from_secs(5);

/// A packet is held for long enough that its sender can give up, and another holder of the lease can renew.
const HELD_MIN: Duration = Duration::from_millis(1300);

type Fault = Drawn<ClientFault>;

pub(super) fn force(
    stage: &Stage,
    worker: &mut Worker,
    fault: &Fault,
    locks: usize,
) -> io::Result<()> {
    let is_there = worker.lead_to(fault.cycle(), fault.lock(locks), AIM_LIMIT)?;
    let (kind, name) = (FaultKind::Client(fault.kind), worker.child.name());
    let missed = if is_there { "" } else { " (it did not get there)" };
    stage.step(format!("{kind}: {name}, {}{missed}", fault.cycle()))?;
    // A process that stops inside a transaction of the embedded store stops all others.
    let hits_all = fault.kind == ClientFault::Stop && worker.is_embedded;
    let open = stage.fault(kind.to_string(), &Vec::from_iter((!hits_all).then_some(name)));
    let open = match fault.kind {
        ClientFault::Stop | ClientFault::Stall => open.stalling(),
        ClientFault::Distance => open.delaying(farthest(worker, fault)),
        ClientFault::Clock => open.delaying(Duration::ZERO),
        _ => open,
    };
    let links = Arc::clone(&worker.links);
    match fault.kind {
        ClientFault::Kill => kill(stage, worker, fault),
        ClientFault::Stop => stop(worker, fault),
        ClientFault::Cut => cut(worker, fault),
        ClientFault::HoldPacket => hold_packet(stage, worker, fault),
        ClientFault::LoseReply => {
            links.lose_reply((fault.form(2) == 0).then_some(fault.length), || worker.go())
        }
        ClientFault::Stall => links.stall(fault.length / 2, || worker.go()),
        ClientFault::Distance => move_away(worker, fault),
        ClientFault::Clock => worker.move_clock(fault.ahead_ns).and_then(|()| worker.go()),
    }?;
    open.end()
}

/// The signal comes at the step, or a moment into it.
fn enter_step(worker: &mut Worker, fault: &Fault) -> io::Result<()> {
    if fault.form(2) == 0 {
        return Ok(());
    }
    worker.go()?;
    sleep(fault.delay)
}

fn kill(stage: &Stage, worker: &mut Worker, fault: &Fault) -> io::Result<()> {
    enter_step(worker, fault)?;
    worker.child.kill()?;
    worker.replace(stage)
}

fn stop(worker: &mut Worker, fault: &Fault) -> io::Result<()> {
    enter_step(worker, fault)?;
    worker.child.freeze()?;
    worker.go()?;
    sleep(fault.length)?;
    worker.child.thaw()
}

fn cut(worker: &mut Worker, fault: &Fault) -> io::Result<()> {
    worker.go()?;
    sleep(fault.delay)?;
    let ending = if fault.form(4) < 2 { Ending::Fin } else { Ending::Reset };
    worker.links.cut(ending, if fault.form(2) == 0 { fault.length } else { Duration::ZERO })
}

/// What the step sends stays in the network. The worker gives up and goes on by new connections, or it dies.
fn hold_packet(stage: &Stage, worker: &mut Worker, fault: &Fault) -> io::Result<()> {
    // These steps read a lease before they change it, and the change is what should be late.
    let reads_first = matches!(fault.cycle(), Cycle::ReleaseById | Cycle::Break | Cycle::Resume);
    let passing = u32::from(reads_first) + u32::from(fault.form(3) == 0);
    let links = Arc::clone(&worker.links);
    // Without a link to a server, only the writes to the storage are held.
    links.strand(if links.ports().len() > 1 { passing } else { 0 }, || worker.go())?;
    if fault.form(2) == 0 {
        sleep(SENT_WITHIN)?;
        worker.child.kill()?;
        worker.replace(stage)?;
    }
    sleep(fault.length.max(HELD_MIN))?;
    links.heal()
}

fn move_away(worker: &mut Worker, fault: &Fault) -> io::Result<()> {
    worker.links.delay(round_trips(fault))?;
    worker.go()?;
    sleep(fault.length)?;
    worker.links.heal()?;
    // Bytes that are already on their way are still delayed.
    sleep(farthest(worker, fault))
}

fn farthest(worker: &Worker, fault: &Fault) -> Duration {
    round_trips(fault).take(worker.links.ports().len()).max().unwrap_or_default()
}

/// A round trip for each link. The first is never zero.
fn round_trips(fault: &Fault) -> impl Iterator<Item = Duration> {
    let (first, step) = (1 + fault.form(ROUND_TRIPS_MS.len() - 1), 1 + fault.form(3));
    ROUND_TRIPS_MS.into_iter().cycle().skip(first).step_by(step).map(Duration::from_millis)
}
