//! A session and its entries.

use std::{
    future::Future,
    num::{NonZeroU32, NonZeroU64},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use zookeeper_client::{Error as Driver, Stat, StateWatcher};

use super::{
    batch::Batcher,
    connection::{Connection, Content, NewEntry, SharedConnection, until_ended},
    entry::{Entry, position_in},
    error::{CallError, ZkError},
    lock_nodes::LockNode,
    notes::{self, Hold, hold_of, is_downgraded, read_downgrade, share_of},
    queue::{self, Queue},
    tree::Tree,
};
use crate::{
    LockName, OwnerId, Result, Share, Ttl,
    clock::Instant,
    sessions::{
        Dismissal, FoundEntry, HeldEntry, Outlook, Position, Session, SessionRuntime, Swap,
    },
    spi::{Admission, Request, note::Note, other_total},
};

/// How often a step is tried while the lock's node disappears or the entry keeps changing.
const TRIES_MAX: usize = 5;

/// A session of a [`ZooKeeperStore`](super::ZooKeeperStore), with a connection of its own.
#[derive(Debug)]
pub struct ZooKeeperSession {
    pub(super) tree: Arc<Tree>,
    connection: SharedConnection,
    number: queue::SessionNumber,
    states: StateWatcher,
    ttl: Ttl,
    reads: Batcher<Box<str>, Result<Option<Content>, ZkError>>,
    /// When the last request that reached the leader was sent.
    last_heartbeat: AtomicU64,
    /// How many entries it has named.
    serial: AtomicU64,
}

/// The result of an attempt to take a lock in one request.
pub(super) enum Taken {
    By(Entry),
    /// The leader has found other nodes in the lock's node.
    InUse,
    /// Nothing was done, for another reason.
    Not,
}

/// The id of the transaction that created a node. These ids rise across leader changes.
pub(super) fn created(stat: &Stat) -> Result<NonZeroU64, ZkError> {
    let number = u64::try_from(stat.czxid).ok().and_then(NonZeroU64::new);
    number.ok_or_else(|| {
        CallError::Answer(format!("a node has the invalid creation zxid {}", stat.czxid)).into()
    })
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
    Err(CallError::Answer("none".to_owned()).into())
}

/// Whether the entry exists and is not broken. Records an operator's mark, which a waiter that is first may have too.
fn is_unbroken(entry: &mut Entry, content: Option<Content>) -> Result<bool, ZkError> {
    let Some(content) = content else { return Ok(false) };
    let stands = unbroken(&content)?.is_some();
    entry.is_dismissed = !stands && Note::is_dismissal(&content.0);
    Ok(stands)
}

impl ZooKeeperSession {
    pub(super) fn new(
        connection: SharedConnection,
        ttl: Ttl,
        tree: Arc<Tree>,
        runtime: &SessionRuntime,
    ) -> Result<Self, ZkError> {
        let now = connection.get().ok_or(CallError::SessionEnded)?;
        let (number, states) = (now.number(), now.states());
        let (reads, last_heartbeat) = (Batcher::new(runtime.clone()), AtomicU64::new(0));
        let serial = AtomicU64::new(0);
        Ok(Self { tree, connection, number, states, ttl, reads, last_heartbeat, serial })
    }

    pub(super) fn connection(&self) -> Result<Connection, ZkError> {
        self.connection.get().ok_or(CallError::SessionEnded.into())
    }

    /// An answer from the leader also counts as a heartbeat.
    pub(super) async fn as_heartbeat<T>(
        &self,
        asking: impl Future<Output = Result<T, ZkError>>,
    ) -> Result<T, ZkError> {
        let before = Instant::now();
        let answer = asking.await?;
        self.last_heartbeat.fetch_max(before.as_nanos(), Ordering::AcqRel);
        Ok(answer)
    }

    fn convert<T>(&self, answer: Result<T, ZkError>) -> Result<T> {
        answer.map_err(|error| self.tree.error(error.of_session()))
    }

    fn next_serial(&self) -> u64 {
        self.serial.fetch_add(1, Ordering::Relaxed)
    }

    /// A name for an entry of this request, before its sequence number.
    pub(super) fn new_name(&self, request: &Request) -> String {
        let prefix = queue::prefix(request.owner(), self.number);
        queue::new_name(&prefix, self.next_serial(), request.share())
    }

    /// The content of this request's entry.
    pub(super) fn new_note(&self, request: &Request) -> Note {
        let identity = request.identity();
        let mut note =
            if request.is_waiting() { Note::of_waiter(identity) } else { Note::new(identity) };
        note.ttl_ms = Some(self.ttl_ms());
        note
    }

    /// Makes an entry for a request that does not wait, unless the queue refuses it. The answer has come from the leader.
    async fn try_enter(
        &self,
        request: &Request,
    ) -> Result<Result<(Entry, Position), Admission>, ZkError> {
        let (is_settled, lost) = match self.take_if_free(None, request).await {
            Ok(Taken::By(entry)) => return Ok(Ok((entry, Position::First))),
            Ok(taken) => (matches!(taken, Taken::InUse), None),
            // The queue shows whether it was done.
            Err(error) if error.is_connection_loss() => (false, Some(error)),
            Err(error) => return Err(error),
        };
        let in_steps = async {
            match self.admission(request, is_settled).await? {
                Admission::Enter => self.make(request).await.map(Ok),
                refusal => Ok(Err(refusal)),
            }
        };
        let entered = Box::pin(in_steps).await;
        entered.map_err(|error| lost.filter(|_| error.is_certain()).unwrap_or(error))
    }

    /// What the queue says to a request before that has an entry. Our server's word is enough to go on. It is enough to refuse only
    /// if the queue `is_settled`: the leader has just answered a write of this session.
    async fn admission(&self, request: &Request, is_settled: bool) -> Result<Admission, ZkError> {
        let (connection, lock) = (self.connection()?, self.tree.lock(request.name()));
        match self.admission_by(&connection, request, connection.local_queue(&lock).await?).await? {
            Admission::Enter => Ok(Admission::Enter),
            refusal if is_settled => Ok(refusal),
            _ => {
                self.admission_by(
                    &connection,
                    request,
                    connection.settled_queue(&self.tree, &lock).await?,
                )
                .await
            }
        }
    }

    async fn admission_by(
        &self,
        connection: &Connection,
        request: &Request,
        mut queue: Queue,
    ) -> Result<Admission, ZkError> {
        let prefix = queue::prefix(request.owner(), self.number);
        if !queue.with(&prefix).is_empty() {
            return Ok(Admission::Enter);
        }
        let node = queue.suppose(&prefix, request.share());
        let mut entry =
            Entry::new(&self.tree.lock(request.name()), &node, NonZeroU64::MIN, request.share());
        Ok(match position_in(connection, &mut entry, queue).await? {
            Position::Behind => {
                entry.outlook.other_total.map_or(Admission::Wait, Admission::OtherTotal)
            }
            // Gone: the queue was read again, since its first entry has changed.
            Position::First | Position::Gone => Admission::Enter,
        })
    }

    /// Always creates an entry. The leader orders it after this owner's earlier requests, so the following read shows
    /// their entries too. The oldest one is kept.
    async fn make(&self, request: &Request) -> Result<(Entry, Position), ZkError> {
        let connection = self.connection()?;
        let lock = self.tree.lock(request.name());
        let prefix = queue::prefix(request.owner(), self.number);
        let before = self.tree.highest();
        let NewEntry { node, stat, queue } = self.make_in(&connection, &lock, request).await?;
        let mut entry = Entry::new(&lock, &node, created(&stat)?, request.share());
        self.tree.check_rise(before, entry.number)?;
        if let [first, again @ ..] = &queue.with(&prefix)[..]
            && *first != node
        {
            connection.remove_all(&lock, again).await?;
            entry.becomes(first);
            let content = connection.read(entry.path()).await?;
            let Some((_, number)) = content.as_ref().map(unbroken).transpose()?.flatten() else {
                return Ok((entry, Position::Gone));
            };
            entry.number = number;
            entry.share = share_of(first, &content.map(|(content, _)| content).unwrap_or_default());
        }
        let position = position_in(&connection, &mut entry, queue).await?;
        Ok((entry, position))
    }

    async fn make_in(
        &self,
        connection: &Connection,
        lock: &str,
        request: &Request,
    ) -> Result<NewEntry, ZkError> {
        let (name, note) = (self.new_name(request), self.new_note(request).to_bytes());
        let what = (lock, name.as_str(), note.as_slice());
        let (nodes, mut is_missing) = (&self.tree.lock_nodes, false);
        for _ in 0..TRIES_MAX {
            let is_replaceable = is_missing && nodes.are_replaced();
            match connection.enter(&self.tree, what, is_missing).await {
                Err(ZkError::Call(Driver::NoNode)) => {
                    nodes.note(lock, LockNode::Missing);
                    is_missing = true;
                }
                Err(ZkError::Call(Driver::NoAuth)) if is_replaceable => nodes.note_missing_right(),
                made => return made,
            }
        }
        Err(ZkError::AnotherStore(self.tree.root.clone()))
    }

    /// Reads a holder's entry in a batch, after one `sync` for all.
    async fn read_in_batch(
        &self,
        connection: Connection,
        path: Box<str>,
    ) -> Result<Option<Content>, ZkError> {
        let look = move |paths: Vec<_>| {
            let connection = connection.clone();
            async move { connection.latest(&paths).await }
        };
        self.reads.ask(path, look).await.unwrap_or_else(no_answer)
    }

    fn has_named(&self, owner: OwnerId, node: &str) -> bool {
        node.starts_with(&queue::prefix(owner, self.number))
    }

    async fn read_position(&self, entry: &mut Entry) -> Result<Position, ZkError> {
        // An entry of another session ends with that session.
        let (_, node) = entry.parts();
        if !queue::owner_of(node).is_some_and(|owner| self.has_named(owner, node)) {
            return Ok(Position::Gone);
        }
        let connection = self.connection()?;
        if entry.outlook.holds() {
            let content =
                self.as_heartbeat(self.read_in_batch(connection, entry.path().into())).await?;
            if content.as_ref().is_some_and(|(content, _)| is_downgraded(content)) {
                entry.share = Share::Shared;
            }
            return Ok(if is_unbroken(entry, content)? { Position::First } else { Position::Gone });
        }
        let (lock, _) = entry.parts();
        let (queue, content) = self.as_heartbeat(connection.queue_with(lock, entry.path())).await?;
        if !is_unbroken(entry, content)? {
            return Ok(Position::Gone);
        }
        position_in(&connection, entry, queue).await
    }

    async fn remove_all_of(&self, name: &LockName, owner: OwnerId) -> Result<bool, ZkError> {
        let (connection, lock) = (self.connection()?, self.tree.lock(name));
        let queue = connection.settled_queue(&self.tree, &lock).await?;
        connection.remove_all(&lock, &queue.with(&queue::prefix(owner, self.number))).await
    }

    async fn find_held(
        &self,
        name: &LockName,
        owner: OwnerId,
    ) -> Result<Option<HeldEntry<Entry>>, ZkError> {
        let (connection, lock) = (self.connection()?, self.tree.lock(name));
        for _ in 0..TRIES_MAX {
            let queue = connection.settled_queue(&self.tree, &lock).await?;
            let (node, content) = match hold_of(&connection, (&lock, queue), owner).await? {
                Hold::By(node, content) => (node, content),
                Hold::None => return Ok(None),
                Hold::Changed => continue,
            };
            let Some((note, number)) = unbroken(&content)? else { return Ok(None) };
            // The entries of a 0.1.0 (9c80fe4) client have no `ttl_ms`.
            let ttl = note.ttl_ms.and_then(|ttl| Ttl::millis(ttl).ok()).unwrap_or(self.ttl);
            let mut entry = Entry::new(&lock, &node, number, share_of(&node, &content.0));
            entry.outlook = Outlook::holding();
            return Ok(Some(HeldEntry { entry, ttl }));
        }
        Err(CallError::KeptMoving(name.clone()).into())
    }

    async fn find_earliest(
        &self,
        name: &LockName,
        owner: OwnerId,
    ) -> Result<Option<FoundEntry<Entry>>, ZkError> {
        let (connection, lock) = (self.connection()?, self.tree.lock(name));
        for _ in 0..TRIES_MAX {
            let mut queue = connection.queue(&lock).await?;
            let Some(node) = queue.first_of(owner).map(str::to_owned) else { return Ok(None) };
            if !read_downgrade(&connection, (&lock, &mut queue), &node).await? {
                continue;
            }
            let Some(content) = connection.read(&format!("{lock}/{node}")).await? else { continue };
            let holds = queue.holders().contains(&node);
            return Ok(Some(match FoundEntry::unless_waiting(&content.0, holds) {
                Some(found) => found,
                None => {
                    let share = share_of(&node, &content.0);
                    FoundEntry::Waiting(Entry::new(&lock, &node, number(&content)?, share))
                }
            }));
        }
        Err(CallError::KeptMoving(name.clone()).into())
    }

    /// A node cannot change its session, so a new entry replaces it, with the same sequence number and token. This is
    /// done within a session too, so that an earlier keeper cannot remove the entry.
    async fn take_over(&self, entry: &mut Entry) -> Result<bool, ZkError> {
        let (connection, old) = (self.connection()?, entry.path());
        let mut content = connection.read(old).await?;
        if content.is_none() {
            // Our server may be behind the one by which it was made.
            connection.settled_queue(&self.tree, entry.parts().0).await?;
            content = connection.read(old).await?;
        }
        let Some(content) = content else { return Ok(false) };
        let Some((mut note, number)) = unbroken(&content)? else { return Ok(false) };
        note.token = Some(number);
        self.move_here(entry, (content.1.version, note), None).await
    }

    /// Moves a waiter's entry without reading it. An entry that nobody has written to has version 0, so an operator's mark makes
    /// the move fail.
    async fn take_if_first(&self, entry: &mut Entry, request: &Request) -> Result<bool, ZkError> {
        let mut note = self.new_note(request);
        note.token = Some(entry.number);
        if let Some(number) = entry.unless_grown.take()
            && self.move_here(entry, (0, note.clone()), Some(number)).await?
        {
            entry.outlook = Outlook::holding();
            return Ok(true);
        }
        if !entry.outlook.holds() {
            let queue = self.connection()?.local_queue(entry.parts().0).await?;
            entry.position(&queue);
        }
        Ok(entry.outlook.holds() && self.move_here(entry, (0, note), None).await?)
    }

    /// The write of a move, with the conditions of [`Connection::take_over`].
    async fn move_here(
        &self,
        entry: &mut Entry,
        (version, mut note): (i32, Note),
        next_number: Option<NonZeroU32>,
    ) -> Result<bool, ZkError> {
        let (connection, (lock, node)) = (self.connection()?, entry.parts());
        let Some(owner) = queue::owner_of(node) else { return Ok(false) };
        note.ttl_ms = Some(self.ttl_ms());
        let node = queue::successor(&queue::prefix(owner, self.number), self.next_serial(), node);
        let new = format!("{lock}/{node}");
        let new = (&*new, &*note.to_bytes());
        let taking = connection.take_over(&self.tree, (entry.path(), version), new, next_number);
        let is_taken = match self.as_heartbeat(taking).await {
            // Perhaps only the answer was lost. The request cannot take effect after this read.
            Err(error) if !error.is_certain() => {
                let queue = connection.settled_queue(&self.tree, lock).await?;
                if queue.before(&node).is_none() {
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
    /// in between, the leader counts from an earlier heartbeat. A session has at least two ticks, so this costs up to
    /// 1/4 of the TTL. The time between the driver's pings costs another 1/12.
    fn certain_for(&self) -> Duration {
        self.ttl.get() * 2 / 3
    }

    async fn beat(&self) -> Result<Instant> {
        let last_heartbeat = Instant::from_nanos(self.last_heartbeat.load(Ordering::Acquire));
        if Instant::now().since(last_heartbeat) < self.ttl.get() / 20 {
            return Ok(last_heartbeat);
        }
        let connection = self.convert(self.connection())?;
        self.convert(connection.beat(&self.tree).await)
    }

    /// The driver leaves Nagle's algorithm on, so a heartbeat beside a write would often wait for the write's answer.
    fn counts_writes_as_heartbeats(&self) -> bool {
        true
    }

    async fn ended(&self) {
        until_ended(self.states.clone()).await;
    }

    async fn enter(&self, request: &Request) -> Result<Option<(Entry, Position)>> {
        let entered = match request.is_waiting() {
            true => self.as_heartbeat(Box::pin(self.make(request))).await.map(Ok),
            false => self.as_heartbeat(Box::pin(self.try_enter(request))).await,
        };
        match self.convert(entered)? {
            Err(Admission::OtherTotal(total)) => {
                Err(other_total(request.name(), request.share(), total))
            }
            entered => Ok(entered.ok()),
        }
    }

    async fn find(&self, name: &LockName, owner: OwnerId) -> Result<Option<FoundEntry<Entry>>> {
        self.convert(self.find_earliest(name, owner).await)
    }

    /// Our server has made the new entry, so it knows all earlier ones.
    async fn has_earlier(&self, _: &LockName, owner: OwnerId, entry: &Entry) -> Result<bool> {
        let ((lock, node), connection) = (entry.parts(), self.convert(self.connection())?);
        let queue = self.convert(connection.local_queue(lock).await)?;
        Ok(queue.first_of(owner).is_some_and(|first| queue::digits(first) != queue::digits(node)))
    }

    async fn look(&self, entry: &mut Entry) -> Result<Position> {
        let position = self.read_position(entry).await;
        self.convert(position)
    }

    async fn news(&self, entry: &mut Entry) -> Result<Position> {
        let position = match entry.share {
            Share::Exclusive => Box::pin(self.wait_for_predecessor(entry)).await,
            _ => Box::pin(self.wait_for_room(entry)).await,
        };
        match self.convert(position)? {
            Position::First => self.convert(Box::pin(self.unless_dismissed(entry)).await),
            position => Ok(position),
        }
    }

    /// Only the next waiter does, or the waiters could take all connections.
    fn prepares_grant(&self, entry: &Entry) -> bool {
        self.tree.has_ready_waiters && entry.is_next() && entry.share.is_exclusive()
    }

    async fn turn(&self, entry: &mut Entry) -> Result<Option<Position>> {
        // Without a session that is ready, a holder's move would make the waiter take a connection for nothing.
        let position = match self.prepares_grant(entry) {
            true => Box::pin(self.wait_as_next(entry)).await,
            false => Box::pin(self.wait_for_predecessor(entry)).await.map(Some),
        };
        Ok(self.convert(position)?.filter(|position| *position != Position::First))
    }

    async fn take_first(&self, entry: &mut Entry, request: &Request) -> Result<bool> {
        self.convert(self.take_if_first(entry, request).await)
    }

    fn dismissal(&self, entry: &Entry) -> Dismissal {
        Box::pin(notes::until_dismissed(self.connection.clone(), entry.path().into()))
    }

    fn is_dismissed(&self, entry: &Entry) -> bool {
        entry.is_dismissed
    }

    fn number(&self, entry: &Entry) -> NonZeroU64 {
        entry.number
    }

    fn version(&self, entry: &Entry) -> Option<u64> {
        Some(queue::version_of(entry.parts().1))
    }

    fn share(&self, entry: &Entry) -> Share {
        entry.share
    }

    fn other_total(&self, entry: &Entry) -> Option<u32> {
        entry.outlook.other_total
    }

    async fn leave(&self, entry: &Entry) -> Result<bool> {
        let connection = self.convert(self.connection())?;
        self.tree.lock_nodes.note_use(entry.parts().0);
        self.convert(connection.remove(entry.path()).await)
    }

    async fn swap(&self, entry: &Entry, next: &Request) -> Result<Swap<Entry>> {
        Ok(match self.convert(self.take_if_free(Some(entry), next).await)? {
            Taken::By(entry) => Swap::To(entry),
            Taken::InUse | Taken::Not => Swap::Stays,
        })
    }

    async fn withdraw(&self, name: &LockName, owner: OwnerId) -> Result<bool> {
        self.convert(self.remove_all_of(name, owner).await)
    }

    async fn adopt(&self, name: &LockName, owner: OwnerId) -> Result<Option<Entry>> {
        for _ in 0..TRIES_MAX {
            let Some(mut held) = self.held(name, owner).await? else { return Ok(None) };
            if self.take(&mut held.entry).await? {
                return Ok(Some(held.entry));
            }
        }
        self.convert(Err(CallError::KeptMoving(name.clone()).into()))
    }

    async fn held(&self, name: &LockName, owner: OwnerId) -> Result<Option<HeldEntry<Entry>>> {
        self.convert(self.find_held(name, owner).await)
    }

    async fn take(&self, entry: &mut Entry) -> Result<bool> {
        self.convert(self.take_over(entry).await)
    }

    /// The driver closes the session when its last reference is dropped.
    async fn close(&self) {
        self.connection.close();
        self.ended().await;
    }
}
