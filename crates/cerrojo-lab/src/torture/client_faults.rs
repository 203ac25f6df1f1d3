//! Forces one fault on one worker.

use std::{io, time::Duration};

use cerrojo_testbed::{Direction, Proxy};

use super::{
    crew::Worker,
    messages::Turn,
    schedule::{ClientFault, Drawn, FaultKind},
};
use crate::{interrupt::sleep, stage::Stage};

/// A worker may not reach its step, as while a server is down. After this time the fault comes wherever the worker is.
const AIM_LIMIT: Duration = Duration::from_secs(5);

/// Time for a request to reach the proxy before its sender is killed.
const SENT_WITHIN: Duration = Duration::from_millis(50);

/// A packet is held for long enough that its sender can give up, and another keeper can renew.
const HELD_MIN: Duration = Duration::from_millis(1300);

type Fault = Drawn<ClientFault>;

pub(super) fn force(
    stage: &Stage,
    worker: &mut Worker,
    fault: &Fault,
    locks: usize,
) -> io::Result<()> {
    let is_there = worker.lead_to(fault.turn(), fault.lock(locks), AIM_LIMIT)?;
    let (kind, name) = (FaultKind::Client(fault.kind), worker.child.name());
    let missed = if is_there { "" } else { " (it did not get there)" };
    stage.step(format!("{kind}: {name}, {}{missed}", fault.turn()))?;
    let open = stage.fault(kind.to_string(), &[name]);
    match fault.kind {
        ClientFault::Kill => kill(stage, worker, fault),
        ClientFault::Stop => stop(worker, fault),
        ClientFault::Cut => cut(worker, fault),
        ClientFault::HoldPacket => hold_packet(stage, worker, fault),
        ClientFault::LoseReply => lose_reply(worker, fault),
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
    let stays_away = fault.form(2) == 0;
    if stays_away {
        worker.each_proxy(Proxy::refuse)?;
    }
    worker.each_proxy(if fault.form(4) < 2 { Proxy::cut } else { Proxy::reset })?;
    sleep(if stays_away { fault.length } else { Duration::ZERO })?;
    worker.each_proxy(Proxy::heal)
}

/// What the step sends stays in the network. The worker gives up and goes on by new connections, or it dies.
fn hold_packet(stage: &Stage, worker: &mut Worker, fault: &Fault) -> io::Result<()> {
    // These steps read a lease before they change it, and the change is what should be late.
    let reads_first = matches!(fault.turn(), Turn::ReleaseById | Turn::Break | Turn::Resume);
    let passing = usize::from(reads_first) + usize::from(fault.form(3) == 0);
    if passing == 0 || worker.to_servers.is_empty() {
        worker.each_proxy(Proxy::strand)?;
        worker.go()?;
    } else {
        strand_after(worker, passing)?;
    }
    if fault.form(2) == 0 {
        sleep(SENT_WITHIN)?;
        worker.child.kill()?;
        worker.replace(stage)?;
    }
    sleep(fault.length.max(HELD_MIN))?;
    worker.each_proxy(Proxy::heal)
}

/// Lets so many round trips pass first. Each reply waits in the proxy, so that the next request cannot slip through.
fn strand_after(worker: &mut Worker, round_trips: usize) -> io::Result<()> {
    let delay = |length| move |proxy: &Proxy| proxy.delay(Direction::ToClient, length);
    worker.each_proxy(delay(SENT_WITHIN))?;
    worker.go()?;
    sleep(SENT_WITHIN.mul_f64(round_trips as f64 - 0.3))?;
    worker.each_proxy(Proxy::strand)?;
    worker.each_proxy(delay(Duration::ZERO))
}

/// The step's request is done. Its connection ends in place of the reply, or stays silent for a while first.
fn lose_reply(worker: &mut Worker, fault: &Fault) -> io::Result<()> {
    let is_silent = fault.form(2) == 0;
    worker.each_proxy(|proxy| match is_silent {
        true => proxy.hold(Direction::ToClient),
        false => proxy.cut_after(Direction::ToClient, 0),
    })?;
    worker.go()?;
    sleep(if is_silent { fault.length } else { SENT_WITHIN * 4 })?;
    if is_silent {
        worker.each_proxy(Proxy::cut)?;
    }
    worker.each_proxy(Proxy::heal)
}
