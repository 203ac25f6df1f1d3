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
    entry::Entry,
    error::ZkError,
    line,
    shared::SharedWire,
    site::Site,
    together::Together,
    wire::{Content, Entered, Wire, until_ended, word},
};
use crate::{
    LockName, OwnerId, Result, Ttl,
    clock::Instant,
    kit::sessions::{Home, Note, Place, Session, Standing},
    spi::Request,
};

/// A lock's node may be removed just when somebody wants the lock, and an entry may change while it is taken over: it is tried so often.
const TRIES_MAX: usize = 5;

/// A session of a [`ZooKeeperStore`](super::ZooKeeperStore), with a connection of its own.
#[derive(Debug)]
pub struct ZooKeeperSession {
    site: Arc<Site>,
    wire: SharedWire,
    number: line::SessionNumber,
    states: StateWatcher,
    ttl: Ttl,
    looks: Together<Box<str>, Result<Option<Content>, ZkError>>,
    /// When the last request left that the leader has taken part in.
    heard: AtomicU64,
}

/// The number of the transaction that made a node. All transactions of the servers have one line of numbers, that goes on whatever leader they have.
fn created(stat: &Stat) -> Result<NonZeroU64, ZkError> {
    let number = u64::try_from(stat.czxid).ok().and_then(NonZeroU64::new);
    number.ok_or_else(|| ZkError::Answer(format!("a node made by transaction {}", stat.czxid)))
}

/// The token of whoever has the lock by the entry with this content.
pub(super) fn number((content, stat): &Content) -> Result<NonZeroU64, ZkError> {
    let moved = Note::read(content).and_then(|note| note.token);
    moved.map_or_else(|| created(stat), Ok)
}

/// What stands in an entry, and its token. `None`: it is broken, as it also is when somebody else has written there, such as Curator's `Revoker`.
fn unbroken(content: &Content) -> Result<Option<(Note, NonZeroU64)>, ZkError> {
    let Some(note) = Note::read(&content.0).filter(|note| !note.broken) else { return Ok(None) };
    Ok(Some((note, number(content)?)))
}

/// Whoever was to ask has ended.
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

    /// What the leader has answered by way of our server is a sign of life, too.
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

    /// Makes an entry in any case. The leader puts it after whatever an earlier request of this owner has done, the outcome of which may be unknown: so
    /// the look that follows shows that too, and what was made first counts.
    async fn make(&self, request: &Request) -> Result<(Entry, Place), ZkError> {
        let wire = self.wire()?;
        let lock = self.site.lock(request.name());
        let prefix = line::prefix(request.owner(), self.number);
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

    /// Behind one word of the leader for all who want to know of theirs.
    async fn look_at_first(&self, wire: Wire, path: Box<str>) -> Result<Option<Content>, ZkError> {
        let look = move |paths: Vec<_>| {
            let wire = wire.clone();
            async move { wire.latest(&paths).await }
        };
        self.looks.ask(path, look).await.unwrap_or_else(no_answer)
    }

    fn has_named(&self, owner: OwnerId, node: &str) -> bool {
        node.starts_with(&line::prefix(owner, self.number))
    }

    async fn look_at(&self, entry: &mut Entry) -> Result<Place, ZkError> {
        // One that hangs from another session goes with that.
        let (_, node) = entry.parts();
        if !line::owner_of(node).is_some_and(|owner| self.has_named(owner, node)) {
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

    /// That the session lives is asked apart from this, and no more often than it has to be.
    async fn hear_of(&self, entry: &mut Entry) -> Result<Place, ZkError> {
        if let Some(before) = entry.before() {
            let (lock, _) = entry.parts();
            // Nobody has the session while it is waited: it can be closed.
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
        wire.remove_all(&lock, &line.with(&line::prefix(owner, self.number))).await
    }

    async fn find_held(
        &self,
        name: &LockName,
        owner: OwnerId,
    ) -> Result<Option<Standing<Entry>>, ZkError> {
        let (wire, lock) = (self.wire()?, self.site.lock(name));
        for _ in 0..TRIES_MAX {
            let line = wire.line_after_all(&self.site, &lock).await?;
            let held = line.first().filter(|first| line::owner_of(first) == Some(owner));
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

    /// An entry cannot change its session: another one takes its place in the line, with its digits and its token. So it is in the same session, too:
    /// whoever kept it before leaves the new one alone.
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
        let Some(owner) = line::owner_of(entry.parts().1) else { return Ok(false) };
        (note.token, note.ttl_ms) = (Some(number), Some(self.ttl_ms()));
        let (lock, node) = entry.parts();
        let node = line::successor((owner, self.number), (node, content.1.czxid));
        let new = format!("{lock}/{node}");
        let new = (&*new, &*note.to_bytes());
        let is_taken = match wire.take_over(&self.site, (old, &content.1), new).await {
            // Perhaps only the answer got lost. Nothing of it comes after this look.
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

    /// Two thirds of the TTL. A server answers a sign of life when it and the leader hear each other, but tells the leader whose signs of life it has heard
    /// only twice in a tick: if it dies in between, the leader counts from an earlier one.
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

    /// The driver tells the servers once nobody has the session any more.
    async fn close(&self) {
        self.wire.close();
        self.ended().await;
    }
}
