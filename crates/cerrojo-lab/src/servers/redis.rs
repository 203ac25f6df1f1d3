//! Redis servers that know nothing of each other: a single one, or the five nodes of Redlock.

use std::{io, iter::zip, path::Path, time::Duration};

use cerrojo_testbed::{Backup, RedisServer};

use super::control::{self, Ability, Latest, Servers, Way, hosts, member, unable};
use crate::blocking;

#[derive(Debug)]
pub(super) struct Redis {
    names: &'static [&'static str],
    nodes: Vec<RedisServer>,
    copies: Latest<Vec<Backup>>,
    scheme: &'static str,
    /// The URL's end, from its `?` on.
    options: String,
}

impl Redis {
    pub(super) fn single() -> io::Result<Self> {
        Self::start(&["redis"], "redis", String::new())
    }

    /// One server for each name.
    pub(super) fn start(
        names: &'static [&'static str],
        scheme: &'static str,
        options: String,
    ) -> io::Result<Self> {
        let node = RedisServer::builder().clock_skew().option("maxmemory-policy", "noeviction");
        // Each change is written before its reply, so a kill loses nothing. With `always`, Redlock would trust a restored node at once.
        let node = node.option("appendonly", "yes").option("appendfsync", "no");
        // A start reads the whole file.
        let node = node.option("auto-aof-rewrite-min-size", "4mb");
        let nodes = names.iter().map(|_| node.start()).collect::<io::Result<_>>()?;
        Ok(Self { names, nodes, copies: Latest::none(), scheme, options })
    }

    fn node(&self, server: usize) -> io::Result<&RedisServer> {
        member(&self.nodes, server)
    }
}

impl Servers for Redis {
    fn names(&self) -> Vec<String> {
        self.names.iter().map(|&name| name.to_owned()).collect()
    }

    fn ports(&self) -> Vec<u16> {
        self.nodes.iter().map(RedisServer::port).collect()
    }

    fn url(&self, ports: &[u16]) -> String {
        format!("{}://{}{}", self.scheme, hosts(ports), self.options)
    }

    fn can(&self, ability: Ability) -> bool {
        matches!(ability, Ability::Clock | Ability::Restore)
    }

    fn await_ready(&self) -> io::Result<()> {
        self.nodes.iter().try_for_each(|node| node.command(&["PING"]).map(drop))
    }

    fn leader(&self) -> io::Result<Option<usize>> {
        Ok(None)
    }

    fn freeze(&self, server: usize) -> io::Result<()> {
        self.node(server)?.freeze()
    }

    fn thaw(&self, server: usize) -> io::Result<()> {
        self.node(server)?.thaw()
    }

    fn kill(&self, server: usize) -> io::Result<()> {
        self.node(server)?.kill()
    }

    fn restart(&self, server: usize) -> io::Result<()> {
        self.node(server)?.restart()
    }

    fn set_clock(&self, server: usize, ahead_ns: i64) -> io::Result<()> {
        self.node(server)?.set_clock_nanos(ahead_ns)
    }

    fn isolate(&self, _: usize, _: Way) -> io::Result<()> {
        Err(unable(Ability::Isolate))
    }

    fn rejoin(&self) -> io::Result<()> {
        Ok(())
    }

    fn back_up(&self) -> io::Result<()> {
        self.copies.renew(|| self.nodes.iter().map(RedisServer::back_up).collect())
    }

    fn restore(&self, _: Duration) -> io::Result<()> {
        self.copies.restore(|copies| {
            zip(&self.nodes, copies).try_for_each(|(node, copy)| node.restore(copy))
        })
    }

    fn keep_logs(&self, folder: &Path) -> io::Result<()> {
        control::write_logs(folder, self.names(), self.nodes.iter().map(RedisServer::log))
    }
}

/// As in Kleppmann's article.
const REDLOCK_NAMES: [&str; 5] = ["A", "B", "C", "D", "E"];

/// Starts the five nodes of Redlock, and returns once their grace period is over.
pub(super) fn start_redlock(ttl_max: Duration, grace: Duration) -> io::Result<Redis> {
    let (ttl_max_ms, grace_ms) = (ttl_max.as_millis(), grace.as_millis());
    let options = format!("?ttl_max_ms={ttl_max_ms}&restart_grace_ms={grace_ms}");
    let nodes = Redis::start(&REDLOCK_NAMES, "redlock", options)?;
    blocking::await_grant(&nodes.url(&nodes.ports()), grace)?;
    Ok(nodes)
}
