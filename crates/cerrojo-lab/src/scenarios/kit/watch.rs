//! Records which lease each Redis node keeps, by looking at its key again and again.

use std::{
    io,
    sync::mpsc::{RecvTimeoutError, channel},
    thread,
    time::Duration,
};

use cerrojo::Instant;
use cerrojo_testbed::{RedisClient, RedisServer, Reply};

use super::{halt::Play, nodes::Nodes, scene::Scene};
use crate::history::{Call, Event, Kept, Nanos};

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
