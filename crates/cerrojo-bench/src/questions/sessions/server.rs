//! The server of a question, and the cost of a cycle for server and clients.

use std::{cell::RefCell, rc::Rc};

use cerrojo_bench::{
    fleet::{Fleet, Job},
    process::cpu_seconds,
};

use crate::{Result, harness::Measurement};

/// A store to measure.
pub(in super::super) trait Store: Sized + 'static {
    /// Starts one server, which syncs as in production.
    fn start() -> Result<Self>;

    /// Endless cycles on a lock of this name.
    fn job(&self, name: &str) -> Job;

    /// The server's counters since its start.
    fn counters(&self) -> Result<Counters>;

    /// The server's process id, if it runs.
    fn pid(&self) -> Option<u32>;
}

/// Started when it is first needed.
pub(super) struct Server<S> {
    running: RefCell<Option<Rc<S>>>,
}

/// A server's own counters.
#[derive(Clone, Copy)]
pub(in super::super) struct Counters {
    /// Messages that clients sent.
    pub(in super::super) requests: f64,
    /// Disk syncs.
    pub(in super::super) syncs: f64,
}

/// What a server and a fleet have done up to some instant.
pub(super) struct Work {
    counters: Counters,
    server_s: f64,
    clients_s: f64,
}

impl<S> Default for Server<S> {
    fn default() -> Self {
        Self { running: RefCell::default() }
    }
}

impl<S: Store> Server<S> {
    pub(super) fn running(&self) -> Result<Rc<S>> {
        let mut running = self.running.borrow_mut();
        if let Some(server) = &*running {
            return Ok(Rc::clone(server));
        }
        Ok(Rc::clone(running.insert(Rc::new(S::start()?))))
    }
}

impl Work {
    pub(super) fn of<S: Store>(server: &S, fleet: &Fleet) -> Result<Self> {
        let pid = server.pid().ok_or("the server does not run")?;
        let clients = fleet.pids().into_iter().map(cpu_seconds);
        Ok(Self {
            counters: server.counters()?,
            server_s: cpu_seconds(pid)?,
            clients_s: clients.sum::<Result<f64>>()?,
        })
    }

    /// Adds the cost per cycle since `before`.
    pub(super) fn of_a_cycle(
        &self,
        before: &Self,
        measurement: Measurement,
        cycles: usize,
    ) -> Measurement {
        let of_one = |after: f64, before: f64| vec![(after - before) / cycles.max(1) as f64];
        let us = |after: f64, before: f64| of_one(after * 1e6, before * 1e6);
        let (now, then) = (self.counters, before.counters);
        measurement
            .figure("requests of a cycle", "", of_one(now.requests, then.requests))
            .figure("syncs of a cycle", "", of_one(now.syncs, then.syncs))
            .figure("CPU of a cycle, server", "us", us(self.server_s, before.server_s))
            .figure("CPU of a cycle, clients", "us", us(self.clients_s, before.clients_s))
    }
}
