//! Forces one fault on the lab's own servers. When a fault ends, all servers serve again.

use std::{io, time::Duration};

use super::{
    crew::{Crew, EMBEDDED_AHEAD_NS_MAX},
    messages::TTL_MAX,
    schedule::{Drawn, FaultKind, ServerFault},
    site::Site,
};
use crate::{
    interrupt::sleep,
    servers::{Servers, Way},
    stage::{OpenFault, Stage},
};

/// The largest jump of a server's clock, which is longer than any TTL. After a much larger jump back, a dead holder would block
/// a lock on Redis for the rest of the run.
const JUMP_NS_MAX: i64 = 4_000_000_000;

/// How long an old leader of etcd serves after it has woken. Its own requests time out after 6 s.
const OLD_LEADER_LIFE: Duration = Duration::from_secs(1);

type Fault = Drawn<ServerFault>;

/// Any fault but a restore, which also needs the clients.
pub(super) fn force(stage: &Stage, site: &Site, fault: &Fault) -> io::Result<()> {
    let Some(servers) = site.servers() else { return Ok(()) };
    // A fault of the only server in use would be an outage of all, which outlasts the fault. This wait excuses nothing.
    servers.await_in_use()?;
    let (kind, names) = (FaultKind::Server(fault.kind), servers.names());
    let leader = if fault.form(2) == 0 { servers.leader()? } else { None };
    // A gateway stands in front of the first server.
    let targets = if fault.kind == ServerFault::Disown { 1 } else { names.len() };
    let server = leader.unwrap_or(fault.target(targets));
    let name = names.get(server).cloned().unwrap_or_default();
    stage.step(format!("{kind}: {name}{}", leader.map_or("", |_| ", the leader")))?;
    if fault.kind == ServerFault::Clock {
        return move_clock(stage, site, server, fault);
    }
    let open = stage.fault(kind.to_string(), &[&name]);
    let is_stop = fault.kind == ServerFault::Stop;
    let leader_at_stop = if is_stop { servers.leader()? } else { None };
    // Where a server leads, its stop causes an election, which ends connections.
    let open = if is_stop && leader_at_stop.is_none() { open.stalling() } else { open };
    match fault.kind {
        ServerFault::Stop => during(fault, servers.freeze(server), || thaw(stage, site, server)),
        ServerFault::Kill => during(fault, servers.kill(server), || servers.restart(server)),
        ServerFault::Isolate => {
            during(fault, servers.isolate(server, way(fault)), || servers.rejoin())
        }
        ServerFault::Disown => during(fault, servers.disown(), || servers.rejoin()),
        _ => servers.restart(server),
    }?;
    servers.await_ready()?;
    open.end()?;
    if site.is_etcd() && leader_at_stop == Some(server) && servers.leader()? != Some(server) {
        kill_old_leader(stage, servers, server, &name)?;
    }
    Ok(())
}

fn during(
    fault: &Fault,
    begun: io::Result<()>,
    end: impl FnOnce() -> io::Result<()>,
) -> io::Result<()> {
    begun?;
    sleep(fault.length)?;
    end()
}

/// Debian's etcd has a bug that its page lists: a leader that was stopped revokes leases as it wakes, though they were renewed.
fn thaw(stage: &Stage, site: &Site, server: usize) -> io::Result<()> {
    let Some(servers) = site.servers() else { return Ok(()) };
    let on = Vec::from_iter(servers.names().into_iter().nth(server));
    let open = site.is_etcd().then(|| stage.fault("a stopped member wakes", &on).losing_leases());
    servers.thaw(server)?;
    servers.await_ready()?;
    open.map_or(Ok(()), OpenFault::end)
}

/// The same bug: the old leader sends 16 revocations at a time. If those are dropped, it sends the next when they have timed out.
/// An excuse for all that time would cover much of the run.
fn kill_old_leader(
    stage: &Stage,
    servers: &dyn Servers,
    server: usize,
    name: &str,
) -> io::Result<()> {
    sleep(OLD_LEADER_LIFE)?;
    let open = stage.fault("the old leader is killed", &[name]);
    servers.kill(server)?;
    servers.restart(server)?;
    servers.await_ready()?;
    open.end()
}

fn way(fault: &Fault) -> Way {
    match fault.form(3) {
        0 => Way::Out,
        1 => Way::In,
        _ => Way::Both,
    }
}

/// The clock jumps away and back. Only the jump ahead may end leases early, and only where they count on the wall clock.
fn move_clock(stage: &Stage, site: &Site, server: usize, fault: &Fault) -> io::Result<()> {
    let Some(servers) = site.servers() else { return Ok(()) };
    let on: Vec<_> = servers.names().into_iter().skip(server).take(1).collect();
    let has_wall_clock_leases = servers.leader()?.is_none() && !site.has_clock_margin();
    let away_ns = fault.ahead_ns.clamp(-JUMP_NS_MAX, JUMP_NS_MAX);
    for (ahead_ns, is_ahead, rest) in
        [(away_ns, away_ns > 0, fault.length / 2), (0, away_ns < 0, Duration::ZERO)]
    {
        let open =
            stage.fault(if is_ahead { "clock jumps ahead" } else { "clock jumps back" }, &on);
        let open = match is_ahead {
            true if has_wall_clock_leases => open.losing_leases(),
            true => open,
            // Leases last that much longer.
            false => open.lasting(Duration::from_nanos(away_ns.unsigned_abs())),
        };
        servers.set_clock(server, ahead_ns)?;
        open.end()?;
        sleep(rest)?;
    }
    Ok(())
}

/// Makes a backup, lets grants go on, and then restores the store by the steps on its page.
pub(super) fn restore(
    stage: &Stage,
    servers: &dyn Servers,
    crew: &Crew,
    fault: &Fault,
) -> io::Result<()> {
    servers.back_up()?;
    sleep(fault.length / 2)?;
    let (kind, mut workers) = (FaultKind::Server(fault.kind), crew.all());
    stage.step(format!("{kind}: from a copy that lacks the latest grants"))?;
    let open = stage.fault(kind.to_string(), &servers.names()).losing_leases();
    if servers.ports().is_empty() {
        workers.iter_mut().try_for_each(|worker| worker.child.kill().and(worker.move_clock(0)))?;
        sleep(Duration::from_nanos(EMBEDDED_AHEAD_NS_MAX.unsigned_abs()))?;
        servers.restore(TTL_MAX)?;
        open.end()?;
        return workers.iter_mut().try_for_each(|worker| worker.replace(stage));
    }
    // The clients of servers live on, so that they meet a store that has forgotten them.
    let links = || workers.iter().map(|worker| &worker.links);
    links().try_for_each(|links| links.each(|proxy| proxy.refuse().and_then(|()| proxy.cut())))?;
    servers.restore(TTL_MAX)?;
    open.end()?;
    links().try_for_each(|links| links.heal())
}
