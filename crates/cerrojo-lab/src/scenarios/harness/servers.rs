//! The servers of cases, and a client's network paths to them.
//!
//! Most cases share the servers of a pool, since starting them takes longer than a case. Servers that only one case uses end
//! before the verdict, so their logs are read when they are dropped.

use std::{
    cell::RefCell, collections::HashMap, fs, io, ops::Deref, path::Path, rc::Rc, time::Duration,
};

use cerrojo_testbed::{PostgresServer, Proxy};

use crate::{
    blocking::block_on,
    servers::{self, Kind, Servers},
    terminal::{self, DIM},
};

/// The servers that cases share. Each case has its own lock name, and either ends its faults or reports what is left of them.
#[derive(Debug, Default)]
pub(crate) struct Pool(RefCell<HashMap<Kind, Entry>>);

#[derive(Debug)]
struct Entry {
    servers: Rc<dyn Servers>,
    ttl_max: Duration,
    /// A server that a case has killed. Only the next case waits for its restart.
    down: Option<usize>,
}

impl Pool {
    pub(super) fn servers(&self, kind: Kind, ttl_max: Duration) -> io::Result<Rc<dyn Servers>> {
        let running = self.0.borrow_mut().remove(&kind).filter(|entry| entry.ttl_max >= ttl_max);
        let mut entry = running.map_or_else(|| start(kind, ttl_max), Ok)?;
        if let Some(server) = entry.down.take() {
            entry.servers.restart(server)?;
        }
        entry.servers.await_ready()?;
        let servers = Rc::clone(&entry.servers);
        self.0.borrow_mut().insert(kind, entry);
        Ok(servers)
    }

    pub(crate) fn note_down(&self, kind: Kind, server: usize) {
        self.0.borrow_mut().entry(kind).and_modify(|entry| entry.down = Some(server));
    }

    /// Stops the servers of this kind, so that the next case gets new ones.
    pub(crate) fn discard(&self, kind: Kind) {
        self.0.borrow_mut().remove(&kind);
    }

    pub(super) fn keep_logs(&self, kind: Kind, folder: &Path) -> io::Result<()> {
        self.0.borrow().get(&kind).map_or(Ok(()), |entry| entry.servers.keep_logs(folder))
    }
}

fn start(kind: Kind, ttl_max: Duration) -> io::Result<Entry> {
    if kind != Kind::Local {
        terminal::line(format_args!("{DIM}Starting {kind} ...{DIM:#}"));
    }
    Ok(Entry { servers: servers::start(kind, ttl_max)?.into(), ttl_max, down: None })
}

#[derive(Debug, Default)]
pub(super) struct Logs(RefCell<Vec<(String, String)>>);

/// A server that leaves its log behind.
#[derive(Debug)]
pub(crate) struct Logged<'a, S> {
    server: S,
    name: String,
    read: fn(&S) -> io::Result<String>,
    logs: &'a Logs,
}

impl Logs {
    pub(super) fn of<S>(
        &self,
        name: &str,
        server: S,
        read: fn(&S) -> io::Result<String>,
    ) -> Logged<'_, S> {
        Logged { server, name: name.to_owned(), read, logs: self }
    }

    pub(super) fn save(&self, folder: &Path) -> io::Result<()> {
        let save =
            |(name, log): &(String, String)| fs::write(folder.join(format!("{name}.log")), log);
        self.0.borrow().iter().try_for_each(save)
    }
}

impl<S> Deref for Logged<'_, S> {
    type Target = S;

    fn deref(&self) -> &S {
        &self.server
    }
}

impl<S> Drop for Logged<'_, S> {
    fn drop(&mut self) {
        let log = (self.read)(&self.server).unwrap_or_else(|error| error.to_string());
        self.logs.0.borrow_mut().push((self.name.clone(), log));
    }
}

/// The URL of `server`'s database at these ports.
pub(crate) fn postgres_url(server: &PostgresServer, ports: &[u16]) -> String {
    let hosts: Vec<_> = ports.iter().map(|port| format!("127.0.0.1:{port}")).collect();
    format!("postgres://postgres:{}@{}/app?sslmode=disable", server.password(), hosts.join(","))
}

pub(crate) fn init_store(server: &PostgresServer) -> io::Result<()> {
    let url = postgres_url(server, &[server.port()]) + "&call_limit_ms=60000";
    block_on(cerrojo::init_store(&url, &[])).map(drop)
}

/// A proxy for each server, in the servers' order.
#[derive(Debug)]
pub(crate) struct Network(Vec<Proxy>);

impl Network {
    pub(crate) fn to(ports: &[u16]) -> io::Result<Self> {
        ports.iter().copied().map(Proxy::start).collect::<io::Result<_>>().map(Self)
    }

    pub(crate) fn ports(&self) -> Vec<u16> {
        self.0.iter().map(Proxy::port).collect()
    }

    /// Does something to the paths to these servers, in this order.
    pub(crate) fn at(
        &self,
        servers: &[usize],
        change: impl Fn(&Proxy) -> io::Result<()>,
    ) -> io::Result<()> {
        servers.iter().filter_map(|server| self.0.get(*server)).try_for_each(change)
    }

    pub(crate) fn heal(&self) -> io::Result<()> {
        self.0.iter().try_for_each(Proxy::heal)
    }
}
