//! One attempt at a case, from the start of its servers to its folder.

use std::{
    cell::{Cell, OnceCell, RefCell},
    io,
    path::PathBuf,
    rc::Rc,
    time::Duration,
};

use super::{
    case::Case,
    choices::Choices,
    expectation::{Expected, Fact},
    logs::{Logged, Logs},
    pool::Pool,
    scene::Scene,
    ttl::{LONG_TTL, scale},
};
use crate::{
    history::Start,
    servers::{Kind, Servers},
    stage::Stage,
};

/// What the runner asks for.
#[derive(Clone, Debug)]
pub(crate) struct Plan {
    pub(crate) case: Case,
    pub(crate) ttl: Duration,
    pub(crate) seed: u64,
    pub(crate) title: String,
    /// The command that repeats it.
    pub(crate) command: String,
}

#[derive(Debug)]
pub(crate) struct Attempt<'a> {
    pub(crate) case: Case,
    pub(crate) ttl: Duration,
    pub(crate) pool: &'a Pool,
    plan: &'a Plan,
    lock_name: String,
    expected: Cell<Expected>,
    facts: RefCell<Vec<Fact>>,
    logs: Logs,
    uses_pool: Cell<bool>,
    stage: OnceCell<Stage>,
}

impl<'a> Attempt<'a> {
    /// No two attempts on one pool have the same `number`.
    pub(crate) fn new(plan: &'a Plan, pool: &'a Pool, number: u64) -> Self {
        Self {
            case: plan.case,
            ttl: plan.ttl,
            pool,
            plan,
            lock_name: format!("job-{number}"),
            expected: Cell::new(plan.case.expected),
            facts: RefCell::default(),
            logs: Logs::default(),
            uses_pool: Cell::new(false),
            stage: OnceCell::new(),
        }
    }

    pub(crate) fn kind(&self) -> Kind {
        self.case.lock.kind()
    }

    pub(crate) fn choices(&self) -> Choices {
        Choices(self.plan.seed)
    }

    /// The longest TTL of the shared servers. New Redlock nodes wait for that long.
    pub(crate) fn ttl_max(&self) -> Duration {
        if self.kind() == Kind::Redlock { self.ttl } else { LONG_TTL }
    }

    /// The shared servers of the case's lock.
    pub(crate) fn servers(&self) -> io::Result<Rc<dyn Servers>> {
        self.uses_pool.set(true);
        self.pool.servers(self.kind(), self.ttl_max())
    }

    /// Takes a server that only this attempt uses, so that its log can be kept.
    pub(crate) fn own<S>(
        &self,
        name: &str,
        server: S,
        log: fn(&S) -> io::Result<String>,
    ) -> Logged<'_, S> {
        self.logs.of(name, server, log)
    }

    /// For an expectation that depends on a server's version. Call it before [`begin`](Self::begin).
    pub(crate) fn expect_instead(&self, expected: Expected) {
        self.expected.set(expected);
    }

    /// Begins the history. The servers run by now, so that their start takes no room in it.
    pub(crate) fn begin(&self, servers: &[impl ToString], about: &[&str]) -> io::Result<Scene<'_>> {
        let last = [scale(self.ttl), format!("Expected: {}.", self.expected())];
        let stage = Stage::new(Start {
            title: self.plan.title.clone(),
            about: about.iter().map(|&text| text.to_owned()).chain(last).collect(),
            command: Some(self.plan.command.clone()),
            servers: servers.iter().map(ToString::to_string).collect(),
            ..Start::default()
        })?;
        let (case, ttl, stage) = (self.case, self.ttl, self.stage.get_or_init(|| stage));
        Ok(Scene { stage, case, ttl, lock_name: &self.lock_name, facts: &self.facts })
    }

    pub(crate) fn stage(&self) -> Option<&Stage> {
        self.stage.get()
    }

    pub(crate) fn expected(&self) -> Expected {
        self.expected.get()
    }

    pub(crate) fn facts(&self) -> Vec<Fact> {
        self.facts.borrow().clone()
    }

    /// Stops the shared servers that it used, since a fault may still be in force.
    pub(crate) fn discard_servers(&self) {
        if self.uses_pool.get() {
            self.pool.discard(self.kind());
        }
    }

    /// Leaves the folder on the disk, with the servers' logs.
    pub(crate) fn keep(mut self) -> Option<PathBuf> {
        let folder = self.stage.take().and_then(|stage| stage.keep().ok());
        // A log that cannot be saved must not hide why the case went wrong.
        if let Some(folder) = &folder {
            drop(self.logs.save(folder));
            drop(self.uses_pool.get().then(|| self.pool.keep_logs(self.kind(), folder)));
        }
        self.discard_servers();
        folder
    }
}
