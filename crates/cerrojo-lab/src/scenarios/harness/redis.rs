//! Redis servers that only one case uses, and a watcher that records which lease each of them keeps.

use std::{
    io,
    sync::mpsc::{RecvTimeoutError, channel},
    thread,
    time::Duration,
};

use cerrojo::Instant;
use cerrojo_testbed::{Proxy, RedisBuilder, RedisClient, RedisServer, Reply};

use super::{
    attempt::{Attempt, Play, Scene},
    case::Lock,
    servers::{Logged, Network},
    words::listed,
};
use crate::{
    history::{Call, Event, Kept, Nanos},
    servers::Kind,
    stage::OpenFault,
};

/// As in Kleppmann's article.
const REDLOCK: [&str; 5] = ["A", "B", "C", "D", "E"];

/// The option that turns Redlock's grace period off.
pub(crate) const NO_GRACE: &str = "&restart_grace_ms=0";

#[derive(Debug)]
pub(crate) struct Nodes<'a> {
    pub(crate) names: Vec<&'static str>,
    all: Vec<Logged<'a, RedisServer>>,
    lock: Lock,
}

/// Which nodes each of two clients reaches. Their majorities meet in one node.
#[derive(Debug)]
pub(crate) struct Cast {
    pub(crate) shared: usize,
    /// For each client, the nodes that it cannot reach.
    hidden: [Vec<usize>; 2],
}

impl Cast {
    /// Seed 0 gives the article's nodes: A, B, C and C, D, E.
    pub(crate) fn of(attempt: &Attempt<'_>) -> Self {
        match *attempt.choices().order(names(attempt.kind()).len()).as_slice() {
            [a, b, shared, d, e] => {
                Self { shared, hidden: [vec![d.min(e), d.max(e)], vec![a.min(b), a.max(b)]] }
            }
            _ => Self { shared: 0, hidden: Default::default() },
        }
    }
}

fn names(kind: Kind) -> Vec<&'static str> {
    if kind == Kind::Redlock { REDLOCK.to_vec() } else { vec!["redis"] }
}

impl<'a> Nodes<'a> {
    /// `like` gives each node's options by its place.
    pub(crate) fn start(
        attempt: &'a Attempt<'_>,
        like: impl Fn(usize) -> RedisBuilder,
    ) -> io::Result<Self> {
        Self::named(attempt, names(attempt.kind()), like)
    }

    pub(crate) fn named(
        attempt: &'a Attempt<'_>,
        names: Vec<&'static str>,
        like: impl Fn(usize) -> RedisBuilder,
    ) -> io::Result<Self> {
        let start = |(place, name)| Ok(attempt.own(name, like(place).start()?, RedisServer::log));
        let all = names.iter().copied().enumerate().map(start).collect::<io::Result<_>>()?;
        Ok(Self { names, all, lock: attempt.case.lock })
    }

    pub(crate) fn all(&self) -> impl Iterator<Item = &RedisServer> {
        self.all.iter().map(|node| &**node)
    }

    /// A node, with its name.
    pub(crate) fn at(&self, place: usize) -> io::Result<(&'static str, &RedisServer)> {
        let found = self.names.iter().copied().zip(self.all()).nth(place);
        found.ok_or_else(|| io::Error::other(format!("there is no node {place}")))
    }

    pub(crate) fn ports(&self) -> Vec<u16> {
        self.all().map(RedisServer::port).collect()
    }

    /// The time limits are long, so that no stall ends a call. Only Redlock takes `options`.
    pub(crate) fn url(&self, ports: &[u16], options: &str) -> String {
        let hosts: Vec<_> = ports.iter().map(|port| format!("127.0.0.1:{port}")).collect();
        let (hosts, limit) = (hosts.join(","), "call_limit_ms=60000");
        match self.lock {
            Lock::NodeRedlock => hosts,
            Lock::Ours(Kind::Redlock) => {
                format!("redlock://{hosts}?{limit}&node_limit_ms=60000&ttl_max_ms=30000{options}")
            }
            _ => format!("redis://{hosts}?{limit}"),
        }
    }

    /// The Redis key of the scene's lock.
    pub(super) fn key(&self, scene: &Scene<'_>) -> String {
        let name = scene.lock_name;
        if self.lock == Lock::NodeRedlock { name.into() } else { format!("cerrojo:{{{name}}}") }
    }

    pub(crate) fn has_lease(&self, scene: &Scene<'_>, node: &RedisServer) -> io::Result<bool> {
        Ok(node.command(&["GET", &self.key(scene)])? != Reply::Nil)
    }

    /// The network of client 1 or 2, cut off from the nodes that it is not to reach.
    pub(crate) fn network(
        &self,
        scene: &Scene<'_>,
        cast: &Cast,
        number: usize,
    ) -> io::Result<(Network, Option<OpenFault>)> {
        let network = Network::to(&self.ports())?;
        let Some(hidden) = cast.hidden.get(number - 1).filter(|hidden| !hidden.is_empty()) else {
            return Ok((network, None));
        };
        let names: Vec<_> = hidden.iter().filter_map(|place| self.names.get(*place)).collect();
        let fault = scene.stage.fault(format!("cut off from client-{number}"), &names);
        network.at(hidden, Proxy::refuse)?;
        scene.step(format!("client-{number} cannot reach {}.", listed(names, "and")))?;
        Ok((network, Some(fault)))
    }
}

/// Connects a replica to its primary through a proxy, and returns once the replica has its copy. The primary's changes pass the
/// proxy towards its client.
pub(crate) fn replicate_by_proxy(
    replica: &RedisServer,
    primary: &RedisServer,
) -> io::Result<Proxy> {
    let link = Proxy::start(primary.port())?;
    replica.command(&["REPLICAOF", "127.0.0.1", &link.port().to_string()])?;
    replica.await_sync(primary)?;
    Ok(link)
}

const LOOK_EVERY: Duration = Duration::from_millis(3);

/// So many digits of a key's value tell its owner. All rounds of one Redlock request share them.
const OWNER_DIGITS: usize = 12;

/// Watches the nodes during `story`. The clients must end with it, since the history is read then.
pub(crate) fn watching(scene: &Scene<'_>, nodes: &Nodes<'_>, story: impl FnOnce() -> Play) -> Play {
    let key = &nodes.key(scene);
    let watcher = |(name, node)| Watcher { name, node, client: None, open: None, seen: Vec::new() };
    let mut watchers: Vec<_> = nodes.names.iter().copied().zip(nodes.all()).map(watcher).collect();
    thread::scope(|scope| {
        let ((_running, end), watchers) = (channel::<()>(), &mut watchers);
        thread::Builder::new().name("watch".to_owned()).spawn_scoped(scope, move || {
            while end.recv_timeout(LOOK_EVERY) == Err(RecvTimeoutError::Timeout) {
                watchers.iter_mut().for_each(|watcher| watcher.look(key));
            }
        })?;
        story()
    })?;
    let calls = scene.stage.read()?.calls;
    let kept: Vec<_> = watchers.into_iter().flat_map(|watcher| watcher.events(&calls)).collect();
    Ok(scene.stage.history().add(&kept)?)
}

struct Watcher<'a> {
    name: &'static str,
    node: &'a RedisServer,
    client: Option<RedisClient>,
    /// The lease at the last look.
    open: Option<Sighting>,
    seen: Vec<Sighting>,
}

/// From the first look that found a lease to the first that did not.
struct Sighting {
    owner: String,
    at_ns: Nanos,
    until_ns: Nanos,
}

impl Watcher<'_> {
    fn look(&mut self, key: &str) {
        // A node that is down keeps nothing for now.
        let owner = self.owner(key).ok().flatten();
        let now_ns = Instant::now().as_nanos();
        self.open.iter_mut().for_each(|open| open.until_ns = now_ns);
        self.seen.extend(self.open.take_if(|open| Some(&open.owner) != owner.as_ref()));
        let new = owner.map(|owner| Sighting { owner, at_ns: now_ns, until_ns: now_ns });
        self.open = self.open.take().or(new);
    }

    fn owner(&mut self, key: &str) -> io::Result<Option<String>> {
        let mut client = self.client.take().map_or_else(|| self.node.client(), Ok)?;
        let value = client.command(&["GET", key])?;
        self.client = Some(client);
        Ok((value != Reply::Nil).then(|| value.to_string().chars().take(OWNER_DIGITS).collect()))
    }

    fn events(self, calls: &[Call]) -> impl Iterator<Item = Event> {
        let server = self.name;
        self.seen.into_iter().chain(self.open).filter_map(move |sighting| {
            let Sighting { owner, at_ns, until_ns } = sighting;
            let is_its = |call: &&Call| call.owner().is_some_and(|its| its.starts_with(&owner));
            let client = calls.iter().find(is_its)?.ask.client.clone();
            Some(Event::Kept(Kept { at_ns, until_ns, server: server.to_owned(), client }))
        })
    }
}
