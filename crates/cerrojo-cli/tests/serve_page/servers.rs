//! The servers of one trial.

use std::{io, path::Path};

use cerrojo_testbed::RedisServer;
use cerrojo_trials::lock_server::LockServer;

#[derive(Default)]
pub(crate) struct Servers {
    locks: Option<LockServer>,
    redis: Option<RedisServer>,
}

impl Servers {
    /// Answers with one line: where the server is.
    pub(crate) fn obey(&mut self, order: &[&str]) -> io::Result<String> {
        let program = Path::new(env!("CARGO_BIN_EXE_cerrojo"));
        match (order, &mut self.locks) {
            (["redis"], _) => return Ok(self.redis.insert(RedisServer::start()?).address()),
            (["serve", arguments @ ..], locks) => {
                *locks = Some(LockServer::start(program, arguments)?);
            }
            (["kill"], Some(locks)) => drop(locks.kill()?),
            (["restart"], Some(locks)) => locks.restart()?,
            _ => return Err(io::Error::other(format!("cannot do {order:?}"))),
        }
        Ok(self.locks.as_ref().map(LockServer::url).unwrap_or_default().to_owned())
    }

    /// The last lines.
    pub(crate) fn log(&self) -> String {
        let log = self.locks.as_ref().map(LockServer::log).unwrap_or_default();
        let lines: Vec<_> = log.lines().collect();
        lines[lines.len().saturating_sub(10)..].join("\n")
    }
}
