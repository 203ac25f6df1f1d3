//! The environment of one test.

use std::{error::Error as _, io, time::Duration};

use cerrojo::{
    ApproximateGuard, Error, Locker, OwnerId, Result,
    backend::redlock::{Redlock, Status, Summary},
};
use cerrojo_testbed::{Proxy, RedisBuilder, RedisServer};
use cerrojo_tests::{
    Outcome, connected, eventually,
    faults::{FaultSite, redis},
    test, ttl,
};
use libtest_mimic::Trial;

pub(crate) type Locks = Locker<Redlock>;

/// A server behind a proxy.
pub(crate) struct Node {
    pub(crate) server: RedisServer,
    pub(crate) proxy: Proxy,
}

impl Node {
    pub(crate) fn of(builder: &RedisBuilder) -> io::Result<Self> {
        let server = builder.start()?;
        let proxy = Proxy::start(server.port())?;
        Ok(Self { server, proxy })
    }

    /// Cannot be reached, and ends the connections that there are.
    pub(crate) fn go_down(&self) -> io::Result<()> {
        self.proxy.refuse()?;
        self.proxy.reset()
    }

    pub(crate) fn has_key(&self, key: &str) -> io::Result<bool> {
        Ok(self.server.command(&["EXISTS", key])? == "1")
    }

    /// The owner of a lock on this node, as all 32 digits.
    pub(crate) fn owner_of(&self, name: &str) -> io::Result<String> {
        let value = self.server.command(&["GET", &key(name)])?.to_string();
        Ok(value.chars().take(32).collect())
    }
}

/// The key of a lock.
pub(crate) fn key(name: &str) -> String {
    format!("cerrojo:{{{name}}}")
}

/// Several nodes of one store.
pub(crate) struct Fleet {
    pub(crate) nodes: Vec<Node>,
}

impl Fleet {
    pub(crate) fn start(nodes: usize) -> io::Result<Self> {
        Self::of(nodes, &RedisServer::builder())
    }

    pub(crate) fn of(nodes: usize, builder: &RedisBuilder) -> io::Result<Self> {
        let nodes: io::Result<_> = (0..nodes).map(|_| Node::of(builder)).collect();
        Ok(Self { nodes: nodes? })
    }

    /// The URL of all nodes, with these options. The defaults suit servers that have just started on a busy machine.
    pub(crate) fn url(&self, options: &str) -> String {
        let hosts: Vec<_> = self.nodes.iter().map(|node| node.proxy.address()).collect();
        let mut url = format!("redlock://{}?{options}", hosts.join(","));
        for other in ["restart_grace_ms=0", "node_limit_ms=1000", "call_limit_ms=2000"] {
            let (name, _) = other.split_once('=').unwrap();
            if !options.contains(name) {
                url = format!("{url}&{other}");
            }
        }
        url
    }

    /// Connections of its own.
    pub(crate) async fn locks(&self) -> Result<Locks> {
        connect(&self.url("")).await
    }

    /// At how many nodes this owner has the lock.
    pub(crate) fn held_at(&self, name: &str, owner: OwnerId) -> usize {
        let owner = owner.to_hex();
        let has = |node: &&Node| node.owner_of(name).is_ok_and(|there| there == owner);
        self.nodes.iter().filter(has).count()
    }

    /// At how many nodes anybody has the lock.
    pub(crate) fn keys(&self, name: &str) -> usize {
        self.nodes.iter().filter(|node| node.has_key(&key(name)).unwrap_or(true)).count()
    }

    /// The owner has the lock everywhere: a node that was late to grant it, or had lost it, has it by now.
    pub(crate) async fn held_everywhere(&self, name: &str, guard: &ApproximateGuard) -> Outcome {
        self.until_held_everywhere(name, guard.owner()).await
    }

    pub(crate) async fn held_nowhere(&self, name: &str) -> Outcome {
        eventually("held nowhere", || Ok(self.keys(name) == 0)).await
    }

    /// How many commands each node has run for locks.
    pub(crate) fn calls(&self) -> Outcome<Vec<u64>> {
        let count = |Node { server, .. }: &Node| {
            Ok(redis::calls(server, "evalsha")? + redis::calls(server, "set")?)
        };
        self.nodes.iter().map(count).collect()
    }
}

const LONGEST: &str = "ttl_max_ms=86400000&restart_grace_ms=0";

impl FaultSite for Fleet {
    type Backend = Redlock;
    type Shared = ();

    const ANSWERS_BEFORE_RELEASE: usize = 0;
    /// A break first asks who has a majority, and then asks each node.
    const ANSWERS_BEFORE_BREAK: usize = 2;

    fn test<W: Future<Output = Outcome>>(
        (): &(),
        name: &str,
        proof: impl FnOnce(Self) -> W + Send + 'static,
    ) -> Trial {
        test(name, async || proof(Self::start(3)?).await)
    }

    fn proxies(&self) -> Vec<&Proxy> {
        self.nodes.iter().map(|node| &node.proxy).collect()
    }

    async fn by_proxy(&self, limit: Duration) -> Outcome<Redlock> {
        let limit = limit.as_millis();
        let url = self.url(&format!("{LONGEST}&node_limit_ms={limit}&call_limit_ms={limit}"));
        Ok(connected(|| Redlock::connect(&url)).await?)
    }

    async fn past_proxy(&self) -> Outcome<Redlock> {
        let hosts: Vec<_> = self.nodes.iter().map(|node| node.server.address()).collect();
        let url = format!("redlock://{}?{LONGEST}&node_limit_ms=1000", hosts.join(","));
        Ok(connected(|| Redlock::connect(&url)).await?)
    }

    async fn arrive(&self) -> Outcome {
        let before = self.calls()?;
        self.nodes.iter().try_for_each(|node| node.proxy.heal())?;
        let has_more = |(now, before): (&u64, &u64)| now > before;
        eventually("the late requests", || Ok(self.calls()?.iter().zip(&before).all(has_more)))
            .await
    }

    async fn left(&self) -> Outcome<Vec<Duration>> {
        self.nodes.iter().map(|node| redis::left(&node.server)).collect()
    }

    async fn until_held_everywhere(&self, name: &str, owner: OwnerId) -> Outcome {
        eventually("held everywhere", || Ok(self.held_at(name, owner) == self.nodes.len())).await
    }
}

/// A locker with connections of its own.
pub(crate) async fn connect(url: &str) -> Result<Locks> {
    connected(|| Redlock::connect(url)).await.map(Locker::new)
}

/// Why there was no grant.
pub(crate) fn summary(error: &Error) -> Outcome<Summary> {
    let found = error.source().and_then(|source| source.downcast_ref::<Summary>());
    found.cloned().ok_or_else(|| format!("no summary in {error:?}").into())
}

/// The summary of one attempt that is refused.
pub(crate) async fn refused(locks: &Locks, name: &str, status: Status) -> Outcome<Summary> {
    let error = locks.try_acquire(name).ttl(ttl(30_000)).await.err().ok_or("granted")?;
    let summary = summary(&error)?;
    if summary.status != status {
        return Err(format!("{status:?} was expected, not {summary}").into());
    }
    Ok(summary)
}
