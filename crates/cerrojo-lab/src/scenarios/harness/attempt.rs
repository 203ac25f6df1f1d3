//! One attempt at a case of a scenario: its servers, its history, what its seed chooses, and why it may end early.

use std::{
    cell::{Cell, OnceCell, RefCell},
    io,
    path::PathBuf,
    rc::Rc,
    time::Duration,
};

use super::{
    case::{Case, Expected, Fact, LONG_TTL, scale},
    servers::{Logged, Logs, Pool},
};
use crate::{
    history::Start,
    interrupt,
    servers::{Kind, Servers, missing_programs},
    stage::{PATIENCE, Stage},
};

/// What the runner asks for.
#[derive(Clone, Debug)]
pub(crate) struct Plan {
    pub(crate) case: Case,
    pub(crate) ttl: Duration,
    pub(crate) seed: u64,
    pub(crate) title: String,
    /// The command that repeats the case.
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

    /// Replaces the expected verdicts, where they depend on a server's version. Call it before [`begin`](Self::begin).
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

    /// Stops the shared servers that the attempt used, since a fault may still be in force.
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

#[derive(Debug)]
pub(crate) struct Scenario {
    pub(crate) name: &'static str,
    pub(crate) sentence: &'static str,
    pub(crate) cases: fn() -> Vec<Case>,
    /// The TTL unless `--ttl` gives one.
    pub(crate) ttl: fn(&Case) -> Duration,
    /// The programs that the scenario needs beside those of the lock, each with its Debian package.
    pub(crate) programs: &'static [(&'static str, &'static str)],
    pub(crate) play: fn(&Attempt<'_>) -> Play,
}

impl Scenario {
    /// What to install before the case can run; `None` if all is there.
    pub(crate) fn missing(&self, case: &Case) -> Option<String> {
        case.lock.missing().or_else(|| missing_programs(self.programs))
    }
}

/// An attempt whose history has begun.
#[derive(Debug)]
pub(crate) struct Scene<'a> {
    pub(crate) stage: &'a Stage,
    pub(crate) case: Case,
    pub(crate) ttl: Duration,
    pub(crate) lock_name: &'a str,
    pub(super) facts: &'a RefCell<Vec<Fact>>,
}

impl Scene<'_> {
    pub(crate) fn step(&self, text: impl Into<String>) -> io::Result<()> {
        self.stage.step(text)
    }

    /// Notes a fact without which the case has not gone as expected.
    pub(crate) fn expect(&self, text: impl Into<String>, is_so: bool) {
        self.facts.borrow_mut().push(Fact { text: text.into(), is_so });
    }

    /// Waits for a fact, and notes it as [`expect`](Self::expect) does. Returns whether it came about.
    pub(crate) fn expect_soon(
        &self,
        text: &str,
        look: impl FnMut() -> io::Result<bool>,
    ) -> io::Result<bool> {
        let is_so = comes_about(self.patience(), look)?;
        self.expect(text, is_so);
        Ok(is_so)
    }

    /// Waits for something that the next step needs.
    pub(crate) fn await_that(
        &self,
        what: &str,
        mut look: impl FnMut() -> io::Result<bool>,
    ) -> io::Result<()> {
        interrupt::await_that(what, self.patience(), || Ok(look()?.then_some(())))
    }

    /// No step waits for more than a few TTLs.
    pub(super) fn patience(&self) -> Duration {
        PATIENCE + 3 * self.ttl
    }
}

/// Whether `look` says yes within `limit`.
pub(crate) fn comes_about(
    limit: Duration,
    mut look: impl FnMut() -> io::Result<bool>,
) -> io::Result<bool> {
    let end = cerrojo::Deadline::after(limit);
    interrupt::await_that("a last look", limit * 2, || {
        let is_last = end.has_passed();
        look().map(|is_so| (is_so || is_last).then_some(is_so))
    })
}

pub(crate) type Play<T = ()> = Result<T, Halt>;

/// Why an attempt ends before its last step.
#[derive(Debug)]
pub(crate) enum Halt {
    /// A step came too late for the next one, as on a machine that stalls. The case starts again.
    Missed(String),
    /// A server or a client did not do as told.
    Failed(io::Error),
}

impl From<io::Error> for Halt {
    fn from(error: io::Error) -> Self {
        Self::Failed(error)
    }
}

pub(crate) fn missed<T>(why: impl Into<String>) -> Play<T> {
    Err(Halt::Missed(why.into()))
}

/// The digits of a seed, each in the base that its choice needs. So seeds that follow each other choose differently, and 0
/// always chooses the first.
#[derive(Debug)]
pub(crate) struct Choices(pub(super) u64);

impl Choices {
    /// A number below `count`; 0 if there is none.
    pub(crate) fn below(&mut self, count: usize) -> usize {
        let count = u64::try_from(count).unwrap_or(u64::MAX).max(1);
        let digit = self.0 % count;
        self.0 /= count;
        usize::try_from(digit).unwrap_or_default()
    }

    /// The numbers below `count`, in some order.
    pub(crate) fn order(&mut self, count: usize) -> Vec<usize> {
        let mut left: Vec<_> = (0..count).collect();
        (0..count).map(|_| left.remove(self.below(left.len()))).collect()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use super::*;

    #[test]
    fn seed_zero_keeps_the_order_and_other_seeds_reach_every_order() {
        assert_eq!(Choices(0).order(5), [0, 1, 2, 3, 4]);
        let orders: HashSet<_> = (0..120).map(|seed| Choices(seed).order(5)).collect();
        assert_eq!(orders.len(), 120);
    }
}
