//! Cerrojo's lock, with a recorder.

use std::{error::Error as _, io};

use cerrojo::{
    AnyGuard, AnyLocker, Error, ErrorKind, FencingToken, Options, Wait,
    backend::redlock::{self, Summary},
    record::Recorder,
};
use tokio::runtime::{Builder, Runtime};

use super::{
    lock::Lock,
    messages::{Executor, Refusal, Reply, Setup, Status},
    turns::Turns,
};
use crate::stage::PATIENCE;

pub(super) struct Ours {
    guard: Option<AnyGuard>,
    turns: Turns,
    locks: AnyLocker,
    recorder: Recorder,
    setup: Setup,
    runtime: Runtime,
}

impl Ours {
    pub(super) fn connect(setup: &Setup) -> io::Result<Self> {
        let runtime = match setup.executor {
            Executor::Threads => Builder::new_multi_thread().worker_threads(1).enable_all().build(),
            Executor::OneThread => Builder::new_current_thread().enable_all().build(),
        }?;
        let recorder = Recorder::append_to(&setup.history, &setup.client)?;
        let mut options = Options::default();
        options.connect_patience = PATIENCE / 2;
        let locks = runtime.block_on(recorder.connect(&setup.url, options));
        let (locks, setup) = (locks.map_err(io::Error::other)?, setup.clone());
        Ok(Self { guard: None, turns: Turns::default(), locks, recorder, setup, runtime })
    }
}

impl Lock for Ours {
    fn acquire(&mut self, wait: Wait) -> io::Result<Reply> {
        let request = self.locks.acquire(self.setup.lock.as_str()).ttl(self.setup.ttl()).wait(wait);
        Ok(match self.runtime.block_on(async { request.await }) {
            Ok(guard) => {
                self.guard = Some(guard);
                Reply::Granted { token: self.token(), expired_ms: None }
            }
            Err(error) => match refusal(&error) {
                Some(refusal) => Reply::Refused { refusal },
                None => Reply::Failed { why: error.to_string() },
            },
        })
    }

    fn token(&self) -> Option<u64> {
        self.guard.as_ref()?.token().map(FencingToken::get)
    }

    fn run(&self, work: &mut dyn FnMut()) {
        let Some(guard) = &self.guard else { return };
        // A loss is final, so `status` shows it too.
        drop(self.runtime.block_on(guard.run(async { work() })));
    }

    fn status(&self) -> Status {
        let guard = self.guard.as_ref();
        Status {
            is_sure: guard.is_some_and(|guard| guard.valid_until().is_some()),
            renewals: guard.map_or(0, AnyGuard::renewals),
            ..self.turns.status()
        }
    }

    fn release(&mut self) -> io::Result<()> {
        if let Some(guard) = self.guard.take() {
            drop(self.runtime.block_on(guard.release()));
        }
        self.recorder.check()
    }

    fn take_turns(&mut self) -> io::Result<()> {
        self.guard = None;
        self.turns.begin(self.runtime.handle(), &self.locks, &self.setup)
    }

    fn rest(&mut self) -> io::Result<()> {
        self.turns.end()?;
        self.recorder.check()
    }
}

fn refusal(error: &Error) -> Option<Refusal> {
    if error.kind() == ErrorKind::Contended {
        return Some(Refusal::Taken);
    }
    let summary = error.source()?.downcast_ref::<Summary>()?;
    let has_grace = summary.failures.iter().any(|node| node.quarantined_until.is_some());
    match summary.status {
        redlock::Status::Expired => Some(Refusal::Expired),
        redlock::Status::Conflicted => Some(Refusal::Split),
        _ => has_grace.then_some(Refusal::Grace),
    }
}
