//! The Node.js process that has the browser. It gets the name of a test, and asks for servers until the test has a result.

use std::{io, path::Path, process::Command, time::Duration};

use cerrojo_testbed::{Nginx, Process, RedisServer, sweep_at_exit, temporary_folder};
use cerrojo_tests::lock_server::LockServer;
use serde_json::Value;
use tempfile::TempDir;

use crate::{node_folder, sources};

/// For each message. The waits of a test end before this.
const LIMIT: Duration = Duration::from_secs(180);

/// Starts with the first test, and anew after a failed one.
#[derive(Default)]
pub(crate) struct Driver(Option<Node>);

impl Driver {
    pub(crate) fn run(&mut self, test: &str) -> io::Result<()> {
        let mut node = self.0.take().map_or_else(Node::start, Ok)?;
        node.run(test)?;
        self.0 = Some(node);
        Ok(())
    }
}

struct Node {
    process: Process,
    _home: TempDir,
}

impl Node {
    fn start() -> io::Result<Self> {
        sweep_at_exit()?;
        let home = temporary_folder("page-")?;
        let mut command = Command::new("node");
        command.current_dir(sources()).args(["--import", "./loader.mjs", "driver.ts"]);
        command.env("NODE_FOLDER", node_folder());
        command
            .envs(["TMPDIR", "XDG_CONFIG_HOME", "XDG_CACHE_HOME"].map(|name| (name, home.path())));
        Ok(Self { process: Process::spawn(&mut command)?, _home: home })
    }

    fn run(&mut self, test: &str) -> io::Result<()> {
        let (mut servers, mut line) = (Servers::default(), test.to_owned());
        loop {
            let message: Value = serde_json::from_str(&self.process.ask(&line, LIMIT)?)?;
            let words = message.as_array().into_iter().flatten().filter_map(Value::as_str);
            line = match words.collect::<Vec<_>>().as_slice() {
                ["passed"] => return Ok(()),
                ["failed", why] => {
                    return Err(io::Error::other(format!("{why}\n{}", servers.log())));
                }
                order => servers.obey(order)?,
            };
        }
    }
}

impl Drop for Node {
    /// It closes the browser at the end of its input.
    fn drop(&mut self) {
        self.process.hang_up();
        drop(self.process.kill_after(Duration::from_secs(30)));
    }
}

/// The servers of one test.
#[derive(Default)]
struct Servers {
    nginx: Option<Nginx>,
    locks: Vec<LockServer>,
    redis: Option<RedisServer>,
}

impl Servers {
    /// Answers with one line: where the server is. `kill` and `restart` mean the latest lock server.
    fn obey(&mut self, order: &[&str]) -> io::Result<String> {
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
    fn log(&self) -> String {
        let logs =
            self.locks.iter().map(LockServer::log).chain(self.nginx.iter().map(Nginx::errors));
        let last_lines = |log: String| {
            let lines: Vec<_> = log.lines().collect();
            lines[lines.len().saturating_sub(10)..].join("\n")
        };
        logs.map(last_lines).collect::<Vec<_>>().join("\n")
    }
}
