//! Records a lock that has no recorder of its own. Its holder is sure from the grant to the release.

use std::io;

use cerrojo::Instant;

use super::messages::{Reply, Setup, Status};
use crate::history::{Answer, Ask, Done, Event, HistoryFile, Op, Outcome, Sure};

pub(super) struct Journal {
    history: HistoryFile,
    client: String,
    name: String,
    /// The id of the last call.
    id: u64,
    /// The owner of the lock that is held.
    owner: Option<String>,
}

impl Journal {
    pub(super) fn new(setup: &Setup) -> io::Result<Self> {
        let history = HistoryFile::append_to(&setup.history)?;
        let (client, name) = (setup.client.clone(), setup.lock.clone());
        Ok(Self { history, client, name, id: 0, owner: None })
    }

    pub(super) fn status(&self) -> Status {
        Status { is_sure: self.owner.is_some(), ..Status::default() }
    }

    pub(super) fn acquire(
        &mut self,
        call: impl FnOnce() -> io::Result<Reply>,
    ) -> io::Result<Reply> {
        let owner = format!("{}/{}", self.client, self.id);
        self.ask(Op::Acquire, &owner)?;
        let reply = call().unwrap_or_else(|error| Reply::Failed { why: error.to_string() });
        self.answer(match reply {
            Reply::Granted { .. } => Outcome::Ok,
            Reply::Refused { .. } => Outcome::Refused,
            _ => Outcome::Unknown,
        })?;
        if matches!(reply, Reply::Granted { .. }) {
            let (client, name) = (self.client.clone(), self.name.clone());
            self.owner = Some(owner.clone());
            let sure = Sure { at_ns: now(), client, name, owner, until_ns: None };
            self.history.add(&[Event::Sure(sure)])?;
        }
        Ok(reply)
    }

    /// `op` says whether the store's answer tells that the lock was held.
    pub(super) fn release(
        &mut self,
        op: Op,
        call: impl FnOnce() -> io::Result<Outcome>,
    ) -> io::Result<()> {
        let Some(owner) = self.owner.take() else { return Ok(()) };
        let (client, name) = (self.client.clone(), self.name.clone());
        let done = Done { at_ns: now(), client, name, owner: owner.clone() };
        self.history.add(&[Event::Done(done)])?;
        self.ask(op, &owner)?;
        self.answer(call().unwrap_or(Outcome::Unknown))
    }

    fn ask(&mut self, op: Op, owner: &str) -> io::Result<()> {
        self.id += 1;
        let (client, name, owner) = (self.client.clone(), self.name.clone(), Some(owner.into()));
        let ask = Ask { at_ns: now(), client, id: self.id, op, name, owner, ..Ask::default() };
        self.history.add(&[Event::Ask(ask)])
    }

    fn answer(&self, outcome: Outcome) -> io::Result<()> {
        let (client, id) = (self.client.clone(), self.id);
        let answer = Answer { at_ns: now(), client, id, outcome, ..Answer::default() };
        self.history.add(&[Event::Answer(answer)])
    }
}

fn now() -> u64 {
    Instant::now().as_nanos()
}
