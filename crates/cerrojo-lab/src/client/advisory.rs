//! PostgreSQL's session advisory lock.

use std::io;

use cerrojo::Wait;
use tokio::runtime::{Builder, Runtime};
use tokio_postgres::{Client, NoTls, SimpleQueryMessage};

use super::{
    journal::Journal,
    lock::Lock,
    messages::{Refusal, Reply, Setup, Status},
};
use crate::history::{Op, Outcome};

pub(super) struct Advisory {
    journal: Journal,
    session: Session,
}

struct Session {
    client: Client,
    lock: String,
    runtime: Runtime,
}

impl Advisory {
    pub(super) fn connect(setup: &Setup) -> io::Result<Self> {
        let runtime = Builder::new_current_thread().enable_all().build()?;
        let connected = runtime.block_on(tokio_postgres::connect(&setup.url, NoTls));
        let (client, connection) = connected.map_err(io::Error::other)?;
        drop(runtime.spawn(connection));
        let session = Session { client, lock: setup.lock.clone(), runtime };
        Ok(Self { journal: Journal::new(setup)?, session })
    }
}

impl Lock for Advisory {
    fn acquire(&mut self, wait: Wait) -> io::Result<Reply> {
        let function = if wait == Wait::No { "pg_try_advisory_lock" } else { "pg_advisory_lock" };
        self.journal.acquire(|| {
            Ok(match self.session.call(function)? {
                true => Reply::Granted { token: None, expired_ms: None },
                false => Reply::Refused { refusal: Refusal::Taken },
            })
        })
    }

    fn status(&self) -> Status {
        self.journal.status()
    }

    fn release(&mut self) -> io::Result<()> {
        self.journal.release(Op::Release, || {
            let was_held = self.session.call("pg_advisory_unlock")?;
            Ok(if was_held { Outcome::Ok } else { Outcome::Refused })
        })
    }
}

impl Session {
    /// False only if the function returns that. A simple query needs no prepared statement, which a pooler may lose.
    fn call(&self, function: &str) -> io::Result<bool> {
        let query = format!("SELECT {function}(hashtext('{}'))", self.lock.replace('\'', "''"));
        let answer = self.runtime.block_on(self.client.simple_query(&query));
        let is_no = |message: &SimpleQueryMessage| match message {
            SimpleQueryMessage::Row(row) => matches!(row.try_get(0), Ok(Some("f"))),
            _ => false,
        };
        Ok(!answer.map_err(io::Error::other)?.iter().any(is_no))
    }
}
