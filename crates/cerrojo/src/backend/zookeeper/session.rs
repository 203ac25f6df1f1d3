//! A session at the servers, and the entries that hang from it.

use std::{
    future::Future,
    num::NonZeroU64,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use zookeeper_client::{Error as Driver, Stat, StateWatcher};

use super::{
    batch::Together,
    connection::{Content, Entered, Wire, until_ended, word},
    entry::Entry,
    error::ZkError,
    queue,
    shared_connection::SharedWire,
    tree::Site,
};
use crate::{
    LockName, OwnerId, Result, Ttl,
    clock::Instant,
    kit::{
        note::Note,
        sessions::{Home, Place, Session, Standing},
    },
    spi::Request,
};

/// How often a step is tried while the lock's node disappears or the entry keeps changing.
const TRIES_MAX: usize = 5;

/// A session of a [`ZooKeeperStore`](super::ZooKeeperStore), with a connection of its own.
#[derive(Debug)]
pub struct ZooKeeperSession {
    site: Arc<Site>,
    wire: SharedWire,
    number: queue::SessionNumber,
    states: StateWatcher,
    ttl: Ttl,
    looks: Together<Box<str>, Result<Option<Content>, ZkError>>,
    /// When the last request that reached the leader was sent.
    heard: AtomicU64,
}

/// The id of the transaction that created a node. These ids rise across leader changes.
fn created(stat: &Stat) -> Result<NonZeroU64, ZkError> {
    let number = u64::try_from(stat.czxid).ok().and_then(NonZeroU64::new);
    number.ok_or_else(|| ZkError::Answer(format!("a node made by transaction {}", stat.czxid)))
}

/// The fencing token of the entry with this content.
pub(super) fn number((content, stat): &Content) -> Result<NonZeroU64, ZkError> {
    let moved = Note::read(content).and_then(|note| note.token);
    moved.map_or_else(|| created(stat), Ok)
}

/// An entry's note and token. `None`: it is broken, or another program such as Curator's `Revoker` has written to it.
fn unbroken(content: &Content) -> Result<Option<(Note, NonZeroU64)>, ZkError> {
    let Some(note) = Note::read(&content.0).filter(|note| !note.broken) else { return Ok(None) };
    Ok(Some((note, number(content)?)))
}

/// The batch's task has ended.
fn no_answer<T>() -> Result<T, ZkError> {
    Err(ZkError::Answer("none".to_owned()))
}

fn is_unbroken(content: Option<&Content>) -> Result<bool, ZkError> {
    Ok(content.map(unbroken).transpose()?.flatten().is_some())
}

/// The token of the entry at this path, unless it is gone or broken.
async fn number_at(wire: &Wire, path: &str) -> Result<Option<NonZeroU64>, ZkError> {
    let Some(content) = wire.read(path).await? else { return Ok(None) };
    Ok(unbroken(&content)?.map(|(_, number)| number))
}

impl ZooKeeperSession {
    pub(super) fn new(
        wire: SharedWire,
        ttl: Ttl,
        site: Arc<Site>,
        home: &Home,
    ) -> Result<Self, ZkError> {
        let now = wire.get().ok_or(ZkError::Ended)?;
        let (number, states) = (now.number(), now.states());
        let (looks, heard) = (Together::new(home.clone()), AtomicU64::new(0));
        Ok(Self { site, wire, number, states, ttl, looks, heard })
    }

    fn wire(&self) -> Result<Wire, ZkError> {
        self.wire.get().ok_or(ZkError::Ended)
    }

    /// An answer from the leader also counts as a heartbeat.
    async fn hearing<T>(
        &self,
        asking: impl Future<Output = Result<T, ZkError>>,
    ) -> Result<T, ZkError> {
        let before = Instant::now();
        let answer = asking.await?;
        self.heard.fetch_max(before.as_nanos(), Ordering::AcqRel);
        Ok(answer)
    }

    fn told<T>(&self, answer: Result<T, ZkError>) -> Result<T> {
        answer.map_err(|error| self.site.error(error.of_session()))
    }

    /// Always creates an entry. The leader orders it after this owner's earlier requests, so the following read shows
    /// their entries too. The oldest one is kept.
    async fn make(&self, request: &Request) -> Result<(Entry, Place), ZkError> {
        let wire = self.wire()?;
        let lock = self.site.lock(request.name());
        let prefix = queue::prefix(request.owner(), self.number);
        let before = self.site.highest();
        let Entered { node, stat, line } = self.make_in(&wire, &lock, &prefix, request).await?;
        let mut entry = Entry::new(&lock, &node, created(&stat)?);
        if !self.site.rises(before, entry.number) {
            return Err(ZkError::AnotherStore(self.site.root.clone()));
        }
        if let [first, again @ ..] = &line.with(&prefix)[..]
            && *first != node
        {
            wire.remove_all(&lock, again).await?;
            entry.becomes(first);
            let Some(number) = number_at(&wire, entry.path()).await? else {
                return Ok((entry, Place::Gone));
            };
            entry.number = number;
        }
        let place = entry.place(&line);
        Ok((entry, place))
    }

    async fn make_in(
        &self,
        wire: &Wire,
        lock: &str,
        prefix: &str,
        request: &Request,
    ) -> Result<Entered, ZkError> {
        let mut note = Note::new(request.identity());
        note.ttl_ms = Some(self.ttl_ms());
        let note = note.to_bytes();
        let what = (lock, prefix, note.as_slice());
        let mut above = None;
        for _ in 0..TRIES_MAX {
            match wire.enter(&self.site, what, above).await {
                Err(ZkError::Call(Driver::NoNode)) => above = Some(self.site.format.parents()),
                made => return made,
            }
        }
        Err(ZkError::AnotherStore(self.site.root.clone()))
    }

    /// Reads a holder's entry in a batch, after one `sync` for all.
    async fn look_at_first(&self, wire: Wire, path: Box<str>) -> Result<Option<Content>, ZkError> {
        let look = move |paths: Vec<_>| {
            let wire = wire.clone();
            async move { wire.latest(&paths).await }
        };
        self.looks.ask(path, look).await.unwrap_or_else(no_answer)
    }

    fn has_named(&self, owner: OwnerId, node: &str) -> bool {
        node.starts_with(&queue::prefix(owner, self.number))
    }

    async fn look_at(&self, entry: &mut Entry) -> Result<Place, ZkError> {
        // An entry of another session ends with that session.
        let (_, node) = entry.parts();
        if !queue::owner_of(node).is_some_and(|owner| self.has_named(owner, node)) {
            return Ok(Place::Gone);
        }
        let wire = self.wire()?;
        if entry.is_first() {
            let content = self.hearing(self.look_at_first(wire, entry.path().into())).await?;
            return Ok(if is_unbroken(content.as_ref())? { Place::First } else { Place::Gone });
        }
        let (lock, _) = entry.parts();
        let (line, content) = self.hearing(wire.line_with(lock, entry.path())).await?;
        Ok(if is_unbroken(content.as_ref())? { entry.place(&line) } else { Place::Gone })
    }

    /// Waits for the predecessor. Heartbeats are sent separately.
    async fn hear_of(&self, entry: &mut Entry) -> Result<Place, ZkError> {
        if let Some(before) = entry.before() {
            let (lock, _) = entry.parts();
            // Hold no reference to the session while waiting, so that it can be closed.
            let watcher = if entry.is_next() {
                // The holder may have released meanwhile.
                let (watcher, line) = self.wire()?.watch_in_line(&before, lock).await?;
                match entry.place(&line) {
                    Place::Behind => watcher,
                    place => return Ok(place),
                }
            } else {
                self.wire()?.watch(&before).await?
            };
            if let Some(watcher) = watcher {
                word(watcher).await?;
            }
        }
        let line = self.wire()?.line_here(entry.parts().0).await?;
        Ok(entry.place(&line))
    }

    async fn remove_all_of(&self, name: &LockName, owner: OwnerId) -> Result<bool, ZkError> {
        let (wire, lock) = (self.wire()?, self.site.lock(name));
        let line = wire.line_after_all(&self.site, &lock).await?;
        wire.remove_all(&lock, &line.with(&queue::prefix(owner, self.number))).await
    }

    async fn find_held(
        &self,
        name: &LockName,
        owner: OwnerId,
    ) -> Result<Option<Standing<Entry>>, ZkError> {
        let (wire, lock) = (self.wire()?, self.site.lock(name));
        for _ in 0..TRIES_MAX {
            let line = wire.line_after_all(&self.site, &lock).await?;
            let held = line.first().filter(|first| queue::owner_of(first) == Some(owner));
            let Some(node) = held else { return Ok(None) };
            let content = wire.read(&format!("{lock}/{node}")).await?;
            let Some(content) = content else { continue };
            let Some((note, number)) = unbroken(&content)? else { return Ok(None) };
            // Entries that an earlier release has made do not say it.
            let ttl = note.ttl_ms.and_then(|ttl| Ttl::millis(ttl).ok()).unwrap_or(self.ttl);
            let entry = Entry::new(&lock, node, number);
            return Ok(Some(Standing { entry, ttl }));
        }
        Err(ZkError::Restless(name.clone()))
    }

    /// A node cannot change its session, so a new entry replaces it, with the same sequence number and token. This is
    /// done within a session too, so that an earlier keeper cannot remove the entry.
    async fn take_over(&self, entry: &mut Entry) -> Result<bool, ZkError> {
        let (wire, old) = (self.wire()?, entry.path());
        let mut content = wire.read(old).await?;
        if content.is_none() {
            // Our server may be behind the one by which it was made.
            wire.line_after_all(&self.site, entry.parts().0).await?;
            content = wire.read(old).await?;
        }
        let Some(content) = content else { return Ok(false) };
        let Some((mut note, number)) = unbroken(&content)? else { return Ok(false) };
        let Some(owner) = queue::owner_of(entry.parts().1) else { return Ok(false) };
        (note.token, note.ttl_ms) = (Some(number), Some(self.ttl_ms()));
        let (lock, node) = entry.parts();
        let node = queue::successor((owner, self.number), (node, content.1.czxid));
        let new = format!("{lock}/{node}");
        let new = (&*new, &*note.to_bytes());
        let is_taken = match wire.take_over(&self.site, (old, &content.1), new).await {
            // Perhaps only the answer was lost. The request cannot take effect after this read.
            Err(error) if !error.is_certain() => {
                let line = wire.line_after_all(&self.site, lock).await?;
                if line.before(&node).is_none() {
                    return Err(error);
                }
                true
            }
            taken => taken?,
        };
        if is_taken {
            entry.becomes(&node);
        }
        Ok(is_taken)
    }

    fn ttl_ms(&self) -> u64 {
        u64::try_from(self.ttl.get().as_millis()).unwrap_or(u64::MAX)
    }
}

impl Session for ZooKeeperSession {
    type Entry = Entry;

    fn ttl(&self) -> Ttl {
        self.ttl
    }

    /// Two thirds of the TTL. A follower reports its clients' heartbeats to the leader only twice in a tick. If it dies
    /// in between, the leader counts from an earlier heartbeat.
    fn certain_for(&self) -> Duration {
        self.ttl.get() * 2 / 3
    }

    async fn beat(&self) -> Result<Instant> {
        let heard = Instant::from_nanos(self.heard.load(Ordering::Acquire));
        if Instant::now().since(heard) < self.ttl.get() / 20 {
            return Ok(heard);
        }
        let wire = self.told(self.wire())?;
        self.told(wire.beat(&self.site).await)
    }

    async fn ended(&self) {
        until_ended(self.states.clone()).await;
    }

    async fn enter(&self, request: &Request) -> Result<Option<(Entry, Place)>> {
        self.told(Box::pin(self.make(request)).await).map(Some)
    }

    async fn look(&self, entry: &mut Entry) -> Result<Place> {
        let place = self.look_at(entry).await;
        self.told(place)
    }

    async fn news(&self, entry: &mut Entry) -> Result<Place> {
        let place = Box::pin(self.hear_of(entry)).await;
        self.told(place)
    }

    fn number(&self, entry: &Entry) -> NonZeroU64 {
        entry.number
    }

    async fn leave(&self, entry: &Entry) -> Result<bool> {
        let wire = self.told(self.wire())?;
        self.told(wire.remove(entry.path()).await)
    }

    async fn withdraw(&self, name: &LockName, owner: OwnerId) -> Result<bool> {
        self.told(self.remove_all_of(name, owner).await)
    }

    async fn adopt(&self, name: &LockName, owner: OwnerId) -> Result<Option<Entry>> {
        for _ in 0..TRIES_MAX {
            let Some(mut held) = self.held(name, owner).await? else { return Ok(None) };
            if self.take(&mut held.entry).await? {
                return Ok(Some(held.entry));
            }
        }
        self.told(Err(ZkError::Restless(name.clone())))
    }

    async fn held(&self, name: &LockName, owner: OwnerId) -> Result<Option<Standing<Entry>>> {
        self.told(self.find_held(name, owner).await)
    }

    async fn take(&self, entry: &mut Entry) -> Result<bool> {
        self.told(self.take_over(entry).await)
    }

    /// The driver closes the session when its last reference is dropped.
    async fn close(&self) {
        self.wire.close();
        self.ended().await;
    }
}
