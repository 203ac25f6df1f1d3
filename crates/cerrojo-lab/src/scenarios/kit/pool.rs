//! The servers that cases share, since starting them takes longer than most cases.

use std::{cell::RefCell, collections::HashMap, io, path::Path, rc::Rc, time::Duration};

use crate::{
    servers::{self, Kind, Servers},
    terminal::{self, DIM},
};

/// Each case has a lock name of its own, and ends its faults or says what is left of them.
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

    /// The next case gets new servers.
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
