//! Redis servers for a measurement, and their counters of commands and CPU time.

use std::{
    process::{Command, Stdio},
    time::Duration,
};

use cerrojo_bench::fleet::{Cycle, Fleet};
use cerrojo_testbed::RedisServer;

use crate::{
    Result,
    harness::{Measurement, pause},
    process,
};

/// The harness's own commands, which are not counted.
const OURS: [&str; 3] = ["cmdstat_info:", "cmdstat_config|resetstat:", "cmdstat_auth:"];

/// What a server did since its counters were set to zero.
pub(super) struct Work {
    /// Commands run, those inside of scripts included.
    pub(super) commands: f64,
    /// Reads from clients. With one request at a time these are round trips.
    pub(super) reads: f64,
}

/// Starts fresh, idle servers.
pub(in super::super) fn start(count: usize) -> Result<Vec<RedisServer>> {
    Ok((0..count).map(|_| RedisServer::start()).collect::<Result<_, _>>()?)
}

pub(in super::super) fn ports(servers: &[RedisServer]) -> Vec<u16> {
    servers.iter().map(RedisServer::port).collect()
}

pub(super) fn reset(servers: &[RedisServer]) -> Result<()> {
    for server in servers {
        server.command(&["CONFIG", "RESETSTAT"])?;
    }
    Ok(())
}

/// The sum over all servers.
pub(super) fn work(servers: &[RedisServer]) -> Result<Work> {
    let mut sum = Work { commands: 0.0, reads: 0.0 };
    for server in servers {
        let Work { commands, reads } = work_of(server)?;
        sum = Work { commands: sum.commands + commands, reads: sum.reads + reads };
    }
    Ok(sum)
}

fn work_of(server: &RedisServer) -> Result<Work> {
    let all = server.command(&["INFO", "all"])?.to_string();
    let reads = all.lines().find_map(|line| line.strip_prefix("total_reads_processed:"));
    let reads: f64 = reads.ok_or("no total_reads_processed in INFO")?.trim().parse()?;
    Ok(Work { commands: all.lines().filter_map(calls).sum(), reads })
}

/// How many scripts all servers have run.
pub(in super::super) fn scripts(servers: &[RedisServer]) -> Result<f64> {
    let mut sum = 0.0;
    for server in servers {
        let all = server.command(&["INFO", "commandstats"])?.to_string();
        sum += all
            .lines()
            .filter(|line| line.starts_with("cmdstat_eval"))
            .filter_map(calls)
            .sum::<f64>();
    }
    Ok(sum)
}

/// `cmdstat_get:calls=7,usec=...`, unless it is our own command.
fn calls(line: &str) -> Option<f64> {
    let is_ours = OURS.iter().any(|ours| line.starts_with(ours));
    let rest = line.strip_prefix("cmdstat_").filter(|_| !is_ours)?;
    let (_, counts) = rest.split_once(":calls=")?;
    counts.split(',').next()?.parse().ok()
}

pub(super) fn pid(server: &RedisServer) -> Result<u32> {
    Ok(server.id().ok_or("the server does not run")?)
}

/// Seconds of CPU of the servers, and of all processes of a fleet.
pub(super) fn cpu_seconds(servers: &[RedisServer], fleet: &Fleet) -> Result<[f64; 2]> {
    let all = fleet.pids().into_iter().map(process::cpu_seconds);
    let servers = servers.iter().map(|server| process::cpu_seconds(pid(server)?));
    Ok([servers.sum::<Result<f64>>()?, all.sum::<Result<f64>>()?])
}

/// Runs the fleet for `length`. Returns its cycles and the cost of one cycle.
pub(in super::super) fn measure(
    servers: &[RedisServer],
    mut fleet: Fleet,
    length: Duration,
) -> Result<(Vec<Cycle>, Measurement)> {
    let [servers_before, clients_before] = cpu_seconds(servers, &fleet)?;
    fleet.go()?;
    pause(length);
    let [by_servers, by_clients] = cpu_seconds(servers, &fleet)?;
    let cycles = fleet.finish()?;
    let us = |seconds: f64| vec![seconds * 1e6 / cycles.len().max(1) as f64];
    let measurement = Measurement::default()
        .figure("CPU of a cycle, server", "us", us(by_servers - servers_before))
        .figure("CPU of a cycle, clients", "us", us(by_clients - clients_before));
    Ok((cycles, measurement))
}

/// Where clients and servers run.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in super::super) enum Cores {
    /// As the kernel chooses.
    Any,
    /// All on one core, so that no time is spent on waking another core.
    One,
    /// The clients on one and the servers on another.
    Apart,
}

pub(in super::super) fn pin(servers: &[RedisServer], fleet: &Fleet, cores: Cores) -> Result<()> {
    let of_servers = match cores {
        Cores::Any => return Ok(()),
        Cores::One => "0",
        Cores::Apart => "1",
    };
    servers.iter().try_for_each(|server| pin_to(of_servers, pid(server)?))?;
    fleet.pids().into_iter().try_for_each(|pid| pin_to("0", pid))
}

fn pin_to(core: &str, pid: u32) -> Result<()> {
    let mut taskset = Command::new("taskset");
    taskset.args(["--all-tasks", "--cpu-list", "--pid", core, &pid.to_string()]);
    let done = taskset.stdout(Stdio::null()).status()?;
    if done.success() { Ok(()) } else { Err(format!("taskset: {done}").into()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_contestants_commands_count() {
        assert_eq!(calls("cmdstat_evalsha:calls=12,usec=40,usec_per_call=3.33"), Some(12.0));
        assert_eq!(calls("cmdstat_info:calls=3,usec=40"), None);
        assert_eq!(calls("total_reads_processed:7"), None);
    }
}
