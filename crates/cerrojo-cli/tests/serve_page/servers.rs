//! The servers of one test.

use std::{io, path::Path};

use cerrojo_testbed::{Nginx, RedisServer};
use cerrojo_tests::lock_server::LockServer;

#[derive(Default)]
pub(crate) struct Servers {
    nginx: Option<Nginx>,
    locks: Vec<LockServer>,
    redis: Option<RedisServer>,
}

impl Servers {
    /// Answers with one line: where the server is. `kill` and `restart` mean the latest lock server.
    pub(crate) fn obey(&mut self, order: &[&str]) -> io::Result<String> {
        let program = Path::new(env!("CARGO_BIN_EXE_cerrojo"));
        match (order, self.locks.last_mut()) {
            (["redis"], _) => return Ok(self.redis.insert(RedisServer::start()?).address()),
            (["nginx", directives], _) => {
                let addresses: Vec<_> = self.locks.iter().map(LockServer::address).collect();
                let nginx = Nginx::with_directives(&addresses, directives)?;
                return Ok(self.nginx.insert(nginx).url());
            }
            (["serve", arguments @ ..], _) => {
                self.locks.push(LockServer::start(program, arguments)?);
            }
            (["kill"], Some(locks)) => drop(locks.kill()?),
            (["restart"], Some(locks)) => locks.restart()?,
            _ => return Err(io::Error::other(format!("cannot do {order:?}"))),
        }
        Ok(self.locks.last().map(LockServer::url).unwrap_or_default().to_owned())
    }

    /// The last lines of each server.
    pub(crate) fn log(&self) -> String {
        let logs =
            self.locks.iter().map(LockServer::log).chain(self.nginx.iter().map(Nginx::errors));
        let last_lines = |log: String| {
            let lines: Vec<_> = log.lines().collect();
            lines[lines.len().saturating_sub(10)..].join("\n")
        };
        logs.map(last_lines).collect::<Vec<_>>().join("\n")
    }
}
