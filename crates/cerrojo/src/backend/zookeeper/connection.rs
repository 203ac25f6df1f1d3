//! The calls on one session: in order, and each within a time limit. Without that limit, a disconnected call would wait
//! for the whole session timeout.
//!
//! The driver sends a request when its future is created, so futures that are created together are pipelined. A
//! session's requests are answered in order, even across servers. A cancelled request keeps its position.

use std::{
    future::Future,
    num::NonZeroU32,
    panic::AssertUnwindSafe,
    sync::{Arc, PoisonError, RwLock},
    time::Duration,
};

use futures_util::{FutureExt, TryFutureExt};
use zookeeper_client::{
    CheckWriteError, CheckWriter, Client, CreateMode, Error as Driver, EventType, MultiWriteResult,
    MultiWriter, OneshotWatcher, Stat, StateWatcher,
};

use super::{
    error::{CallError, ZkError, is_connection_loss, is_refusal},
    queue::{Queue, SessionNumber},
    tree::Tree,
};
use crate::{
    Result,
    clock::{self, Instant},
};

/// The pause before a retry, which then waits for the next connection.
const PAUSE: Duration = Duration::from_millis(10);

/// The connection of one session. Clones share it, and the last one closes the session.
#[derive(Clone, Debug)]
pub(super) struct Connection {
    client: Arc<Client>,
    limit: Duration,
}

/// A node's data and metadata.
pub(super) type Content = (Vec<u8>, Stat);

/// A new entry, and the queue at that time.
pub(super) struct NewEntry {
    pub(super) node: String,
    pub(super) stat: Stat,
    pub(super) queue: Queue,
}

/// A queue, and what tells whether it has changed since.
pub(super) struct WatchedQueue {
    pub(super) queue: Queue,
    /// The sequence number of the next node. Each new node raises it, also that of a move.
    pub(super) next_number: Option<NonZeroU32>,
    /// Tells when an entry has come or gone.
    pub(super) watcher: OneshotWatcher,
}

/// The result of a conditional write.
pub(super) enum Written {
    Yes,
    /// Not written: the node has another version.
    Changed,
    /// Not written: the node has gone.
    Gone,
}

/// A node that is not there is an answer too.
fn found<T>(answer: Result<T, Driver>) -> Result<Option<T>, Driver> {
    match answer {
        Ok(found) => Ok(Some(found)),
        Err(Driver::NoNode) => Ok(None),
        Err(error) => Err(error),
    }
}

fn queue(nodes: Result<Vec<String>, Driver>) -> Result<Queue, Driver> {
    Ok(found(nodes)?.map(Queue::of).unwrap_or_default())
}

/// Adds the creation of a lock's node that a grant may replace: see `free_locks.rs`.
pub(super) fn add_replaceable(
    writer: &mut MultiWriter<'_>,
    tree: &Tree,
    lock: &str,
) -> Result<(), Driver> {
    writer.add_create(lock, &[], &tree.options(CreateMode::Container))?;
    writer.add_set_data(lock, &[], None)
}

impl Connection {
    pub(super) fn new(client: Client, limit: Duration) -> Self {
        Self { client: Arc::new(client), limit }
    }

    pub(super) fn number(&self) -> SessionNumber {
        self.client.session_id().0
    }

    /// After which silence the servers end the session.
    pub(super) fn timeout(&self) -> Duration {
        self.client.session_timeout()
    }

    pub(super) fn states(&self) -> StateWatcher {
        self.client.state_watcher()
    }

    pub(super) fn has_ended(&self) -> bool {
        self.client.state().is_terminated()
    }

    async fn answer<T>(&self, work: impl Future<Output = Result<T, Driver>>) -> Result<T, ZkError> {
        // Boxed, because each enclosing future would reserve space for it.
        match clock::within(self.limit, Box::pin(work)).await {
            Ok(answer) => answer.map_err(ZkError::Call),
            Err(clock::Elapsed) => Err(CallError::NoAnswer(self.limit).into()),
        }
    }

    /// Makes a repeatable call. After a lost connection it is retried, with [`PAUSE`], within the call's time limit. If
    /// the retry is refused, the first attempt may still have been done.
    async fn answer_with_retries<T, F>(&self, ask: impl Fn() -> F) -> Result<T, ZkError>
    where
        F: Future<Output = Result<T, Driver>>,
    {
        self.answer(Box::pin(async {
            let mut lost = None;
            loop {
                match (ask().await, lost) {
                    (Err(error), _) if is_connection_loss(&error) => lost = Some(error),
                    // Nothing was done below a node that is not there.
                    (Err(error), Some(before)) if error != Driver::NoNode && is_refusal(&error) => {
                        return Err(before);
                    }
                    (answer, _) => return answer,
                }
                clock::sleep(PAUSE).await;
            }
        }))
        .await
    }

    /// Sends a heartbeat through our server to the leader. Returns when it was sent.
    ///
    /// The heartbeat is a `sync`. A ping is not enough: a server without a leader answers pings until `syncLimit`,
    /// which can be longer than the TTL.
    pub(super) async fn beat(&self, tree: &Tree) -> Result<Instant, ZkError> {
        let beat = || {
            let (before, sync) = (Instant::now(), self.client.sync(&tree.root));
            async move { sync.await.map(|()| before) }
        };
        self.answer_with_retries(beat).await
    }

    pub(super) async fn read(&self, path: &str) -> Result<Option<Content>, ZkError> {
        let read = || {
            let content = self.client.get_data(path);
            async { found(content.await) }
        };
        self.answer_with_retries(read).await
    }

    /// The names of the nodes below this one.
    pub(super) async fn nodes(&self, path: &str) -> Result<Vec<String>, ZkError> {
        let list = || {
            let (sync, nodes) = (self.client.sync(path), self.client.list_children(path));
            async { tokio::try_join!(sync, nodes).map(|((), nodes)| nodes) }
        };
        self.answer_with_retries(list).await
    }

    /// The queue as our server has it. An entry that may enter there may do so for good.
    pub(super) async fn local_queue(&self, lock: &str) -> Result<Queue, ZkError> {
        let list = || {
            let nodes = self.client.list_children(lock);
            async { queue(nodes.await) }
        };
        self.answer_with_retries(list).await
    }

    /// The entries as the leader has them.
    pub(super) async fn queue(&self, lock: &str) -> Result<Queue, ZkError> {
        let list = || {
            let (sync, nodes) = (self.client.sync(lock), self.client.list_children(lock));
            async {
                let (sync, nodes) = tokio::join!(sync, nodes);
                sync.and(queue(nodes))
            }
        };
        self.answer_with_retries(list).await
    }

    /// The entries as the leader has them, and what is in one of them.
    pub(super) async fn queue_with(
        &self,
        lock: &str,
        entry: &str,
    ) -> Result<(Queue, Option<Content>), ZkError> {
        let look = || {
            let (sync, nodes) = (self.client.sync(lock), self.client.list_children(lock));
            let content = self.client.get_data(entry);
            async {
                let (sync, nodes, content) = tokio::join!(sync, nodes, content);
                sync?;
                Ok((queue(nodes)?, found(content)?))
            }
        };
        self.answer_with_retries(look).await
    }

    /// The content of each node, as the leader has it. `None`: the node does not exist.
    pub(super) async fn latest(&self, paths: &[Box<str>]) -> Vec<Result<Option<Content>, ZkError>> {
        let look = || {
            let sync = self.client.sync(paths.first().map_or("/", |path| &**path));
            let contents: Vec<_> = paths.iter().map(|path| self.client.get_data(path)).collect();
            async {
                sync.await?;
                let mut answers = Vec::with_capacity(contents.len());
                for content in contents {
                    answers.push(match found(content.await) {
                        // One that may not be read is no fault of the others.
                        Err(error) if is_refusal(&error) => Err(ZkError::Call(error)),
                        content => Ok(content?),
                    });
                }
                Ok(answers)
            }
        };
        match self.answer_with_retries(look).await {
            Ok(contents) => contents,
            Err(error) => {
                let error = Arc::new(error);
                paths.iter().map(|_| Err(ZkError::Shared(Arc::clone(&error)))).collect()
            }
        }
    }

    /// The queue after all earlier requests of this session, including those with an unknown outcome.
    ///
    /// The leader orders all writes, and refuses those from a server that the session has left. So earlier requests are
    /// settled once this empty write is. `sync` does not guarantee that.
    pub(super) async fn settled_queue(&self, tree: &Tree, lock: &str) -> Result<Queue, ZkError> {
        let list = || {
            let write = self.client.new_check_writer(&tree.root, None).map(CheckWriter::commit);
            let nodes = self.client.list_children(lock);
            async {
                let (written, nodes) = tokio::join!(write?, nodes);
                written.map_err(Driver::from)?;
                queue(nodes)
            }
        };
        self.answer_with_retries(list).await
    }

    /// Creates an entry and reads the queue, in one round trip. If the lock's node `is_missing`, creates that first. A lost
    /// connection may leave more than one entry.
    pub(super) async fn enter(
        &self,
        tree: &Tree,
        (lock, prefix, note): (&str, &str, &[u8]),
        is_missing: bool,
    ) -> Result<NewEntry, ZkError> {
        let (path, entry) = (format!("{lock}/{prefix}"), CreateMode::EphemeralSequential);
        let enter = || {
            let above = is_missing.then(|| self.create_lock_node(tree, lock));
            let made = self.client.create(&path, note, &tree.options(entry));
            let nodes = self.client.list_children(lock);
            async {
                let (above, made, nodes) = tokio::join!(unless_there(above), made, nodes);
                above?;
                let (stat, number) = made?;
                Ok(NewEntry { node: format!("{prefix}{number}"), stat, queue: queue(nodes)? })
            }
        };
        self.answer_with_retries(enter).await
    }

    fn create_lock_node<'a>(
        &'a self,
        tree: &Tree,
        lock: &'a str,
    ) -> impl Future<Output = Result<(), Driver>> + use<'a> {
        if !tree.lock_nodes.are_replaced() {
            let made = self.client.create(lock, &[], &tree.options(tree.format.parents()));
            return made.map_ok(drop).left_future();
        }
        let mut writer = self.client.new_multi_writer();
        let made = add_replaceable(&mut writer, tree, lock).map(|()| writer.commit());
        async { made?.await.map(drop).map_err(Driver::from) }.right_future()
    }

    /// Makes a node that stays. False: the node above it is not there.
    pub(super) async fn create(
        &self,
        tree: &Tree,
        path: &str,
        content: &[u8],
    ) -> Result<bool, ZkError> {
        let options = tree.options(CreateMode::Persistent);
        let made = self.client.create(path, content, &options);
        self.answer(async { Ok(found(unless_there(Some(made)).await)?.is_some()) }).await
    }

    /// Makes a node that stays. False: it exists already, or the node above it does not.
    pub(super) async fn create_new(
        &self,
        tree: &Tree,
        path: &str,
        content: &[u8],
    ) -> Result<bool, ZkError> {
        let made = self.client.create(path, content, &tree.options(CreateMode::Persistent));
        match self.answer(made).await {
            Err(ZkError::Call(Driver::NodeExists | Driver::NoNode)) => Ok(false),
            made => made.map(|_| true),
        }
    }

    /// Empties the node `touched`, and then reads `path`, in one round trip. `None`: there is no node to touch.
    pub(super) async fn touch_and_read(
        &self,
        touched: &str,
        path: &str,
    ) -> Result<Option<(Stat, Option<Content>)>, ZkError> {
        let ask = || {
            let (stat, content) =
                (self.client.set_data(touched, &[], None), self.client.get_data(path));
            async {
                let (stat, content) = tokio::join!(stat, content);
                Ok(found(stat)?.zip(Some(found(content)?)))
            }
        };
        self.answer_with_retries(ask).await
    }

    /// Makes the node and all above it.
    pub(super) async fn create_all(&self, tree: &Tree, path: &str) -> Result<(), ZkError> {
        let options = tree.options(CreateMode::Persistent);
        self.answer(self.client.mkdir(path, &options)).await
    }

    /// Writes unless the node has changed or gone since it was read.
    pub(super) async fn replace(
        &self,
        path: &str,
        content: &[u8],
        read: &Stat,
    ) -> Result<bool, ZkError> {
        let written = self.client.set_data(path, content, Some(read.version));
        self.answer(async { unless_changed(written.await.map(drop)) }).await
    }

    /// False: the node did not exist. Retries after a lost connection; if the node has gone then, the outcome is
    /// unknown.
    pub(super) async fn remove(&self, path: &str) -> Result<bool, ZkError> {
        let removing = async {
            let mut lost = None;
            loop {
                match (self.client.delete(path, None).await, lost) {
                    (Err(error), _) if is_connection_loss(&error) => lost = Some(error),
                    (Err(error), Some(before)) if is_refusal(&error) => return Err(before),
                    (removed, _) => return Ok(found(removed)?.is_some()),
                }
                clock::sleep(PAUSE).await;
            }
        };
        self.answer(removing).await
    }

    /// Removes the node unless it has changed or gone since it was read.
    pub(super) async fn remove_if(&self, path: &str, read: &Stat) -> Result<bool, ZkError> {
        let removed = self.client.delete(path, Some(read.version));
        self.answer(async { unless_changed(removed.await) }).await
    }

    /// The answers to pipelined requests. `None`: the node does not exist.
    async fn each<T>(
        &self,
        requests: Vec<impl Future<Output = Result<T, Driver>>>,
    ) -> Result<Vec<Option<T>>, ZkError> {
        let all = async {
            let mut answers = Vec::with_capacity(requests.len());
            for request in requests {
                answers.push(found(request.await)?);
            }
            Ok(answers)
        };
        self.answer(all).await
    }

    /// False: none of them was there.
    pub(super) async fn remove_all(&self, lock: &str, nodes: &[&str]) -> Result<bool, ZkError> {
        let path = |node| format!("{lock}/{node}");
        let removals = nodes.iter().map(|node| self.client.delete(&path(node), None)).collect();
        Ok(self.each(removals).await?.iter().any(Option::is_some))
    }

    /// The names of the nodes below each of these.
    pub(super) async fn nodes_of_each(
        &self,
        paths: &[String],
    ) -> Result<Vec<Vec<String>>, ZkError> {
        let requests = paths.iter().map(|path| self.client.list_children(path)).collect();
        Ok(self.each(requests).await?.into_iter().map(Option::unwrap_or_default).collect())
    }

    pub(super) async fn read_each(
        &self,
        paths: &[String],
    ) -> Result<Vec<Option<Content>>, ZkError> {
        self.each(paths.iter().map(|path| self.client.get_data(path)).collect()).await
    }

    /// Removes the nodes without children, and counts them.
    pub(super) async fn remove_empty(&self, paths: &[String]) -> Result<u64, ZkError> {
        let nodes = self.nodes_of_each(paths).await?;
        let empty = paths.iter().zip(&nodes).filter(|(_, nodes)| nodes.is_empty());
        let removals = empty.map(|(path, _)| unless_in_use(self.client.delete(path, None)));
        let removed = self.each(removals.collect()).await?;
        Ok(removed.iter().flatten().map(|removed| u64::from(*removed)).sum())
    }

    /// Makes all changes that `add` names, or none. It is not retried.
    pub(super) async fn transaction(
        &self,
        add: impl FnOnce(&mut MultiWriter<'_>) -> Result<(), Driver>,
    ) -> Result<Vec<MultiWriteResult>, ZkError> {
        let mut writer = self.client.new_multi_writer();
        add(&mut writer).map_err(ZkError::Call)?;
        let written = writer.commit();
        self.answer(async { written.await.map_err(Driver::from) }).await
    }

    /// Replaces a node in this version with one of this session, atomically. False: the old node has changed or gone, or the next
    /// sequence number is not `next_number`.
    pub(super) async fn take_over(
        &self,
        tree: &Tree,
        (old, version): (&str, i32),
        (new, note): (&str, &[u8]),
        next_number: Option<NonZeroU32>,
    ) -> Result<bool, ZkError> {
        let written = self.transaction(|writer| {
            // A transaction cannot compare the number. But it can draw one, and delete the node that it expects.
            if let Some(number) = next_number {
                writer.add_create(new, &[], &tree.options(CreateMode::EphemeralSequential))?;
                writer.add_delete(&format!("{new}{number:010}"), None)?;
            }
            writer.add_delete(old, Some(version))?;
            writer.add_create(new, note, &tree.options(CreateMode::Ephemeral))
        });
        match written.await {
            Err(ZkError::Call(error)) => unless_changed(Err(error)).map_err(ZkError::Call),
            written => written.map(|_| true),
        }
    }

    /// Makes all changes, if the node is there in this version, and else none.
    pub(super) async fn write_if(
        &self,
        tree: &Tree,
        (node, version): (&str, i32),
        writes: &[Write],
    ) -> Result<Written, ZkError> {
        let mut writer =
            self.client.new_check_writer(node, Some(version)).map_err(ZkError::Call)?;
        for write in writes {
            let added = match write {
                Write::Create(path, content) => {
                    writer.add_create(path, content, &tree.options(CreateMode::Persistent))
                }
                Write::Set(path, content) => writer.add_set_data(path, content, None),
                Write::Delete(path) => writer.add_delete(path, None),
            };
            added.map_err(|error| refused(write, error))?;
        }
        let written = writer.commit();
        match self.answer(async { Ok(written.await) }).await? {
            Ok(_) => Ok(Written::Yes),
            Err(CheckWriteError::CheckFailed { source: Driver::NoNode }) => Ok(Written::Gone),
            Err(CheckWriteError::CheckFailed { source: Driver::BadVersion }) => {
                Ok(Written::Changed)
            }
            Err(CheckWriteError::OperationFailed { index, source }) => Err(writes
                .get(index)
                .map_or(ZkError::Call(source.clone()), |it| refused(it, source))),
            Err(error) => Err(ZkError::Call(error.into())),
        }
    }

    /// The node's content, and a watcher that tells when it has changed, is gone, or the session has ended. `None`: it is not there.
    pub(super) async fn watch(
        &self,
        path: &str,
    ) -> Result<Option<(Vec<u8>, OneshotWatcher)>, ZkError> {
        let watch = || {
            let watched = self.client.get_and_watch_data(path);
            async { found(watched.await) }
        };
        Ok(self.answer_with_retries(watch).await?.map(|(content, _, watcher)| (content, watcher)))
    }

    /// `None`: the lock's node is not there.
    pub(super) async fn watch_queue(&self, lock: &str) -> Result<Option<WatchedQueue>, ZkError> {
        let watch = || {
            let watched = self.client.get_and_watch_children(lock);
            async { found(watched.await) }
        };
        Ok(self.answer_with_retries(watch).await?.map(|(nodes, stat, watcher)| {
            // The servers report the count of creations and deletions, and number nodes by the creations alone.
            let twice = u32::try_from(i64::from(stat.cversion) + i64::from(stat.num_children));
            let next_number = twice.ok().and_then(|twice| NonZeroU32::new(twice / 2));
            WatchedQueue { queue: Queue::of(nodes), next_number, watcher }
        }))
    }

    /// Watches a node, and reads the queue in the same round trip.
    pub(super) async fn watch_in_queue(
        &self,
        path: &str,
        lock: &str,
    ) -> Result<(Option<OneshotWatcher>, Queue), ZkError> {
        let watch = || {
            let (watched, nodes) =
                (self.client.get_and_watch_data(path), self.client.list_children(lock));
            async {
                let (watched, nodes) = tokio::join!(watched, nodes);
                Ok((found(watched)?.map(|(_, _, watcher)| watcher), queue(nodes)?))
            }
        };
        self.answer_with_retries(watch).await
    }
}

fn refused(write: &Write, error: Driver) -> ZkError {
    ZkError::Write(write.path().to_owned(), error)
}

/// Waits until the session has expired or is closed. The driver reports an expiry only after 1.4 timeouts of silence,
/// so `sessions` also has a timer of its own.
pub(super) async fn until_ended(mut states: StateWatcher) {
    while !states.state().is_terminated() {
        states.changed().await;
    }
}

/// Waits for an event of the node, or the end of the session.
pub(super) async fn next_event(watcher: OneshotWatcher) -> Result<EventType, ZkError> {
    // The driver panics if its task has ended with its runtime.
    let event = AssertUnwindSafe(watcher.changed()).catch_unwind().await;
    event.map(|event| event.event_type).map_err(|_| CallError::SessionEnded.into())
}

/// False: the node has children.
async fn unless_in_use(removed: impl Future<Output = Result<(), Driver>>) -> Result<bool, Driver> {
    match removed.await {
        Ok(()) => Ok(true),
        Err(Driver::NotEmpty) => Ok(false),
        Err(error) => Err(error),
    }
}

/// Another client may have created the node meanwhile.
async fn unless_there<T>(
    made: Option<impl Future<Output = Result<T, Driver>>>,
) -> Result<(), Driver> {
    let Some(made) = made else { return Ok(()) };
    match made.await {
        Ok(_) | Err(Driver::NodeExists) => Ok(()),
        Err(error) => Err(error),
    }
}

fn unless_changed(written: Result<(), Driver>) -> Result<bool, Driver> {
    match written {
        Ok(()) => Ok(true),
        Err(Driver::NoNode | Driver::BadVersion) => Ok(false),
        Err(error) => Err(error),
    }
}

/// One change of one node.
#[derive(Clone)]
pub(super) enum Write {
    Create(String, Vec<u8>),
    Set(String, Vec<u8>),
    Delete(String),
}

impl Write {
    pub(super) fn size(&self) -> usize {
        match self {
            Self::Create(path, content) | Self::Set(path, content) => path.len() + content.len(),
            Self::Delete(path) => path.len(),
        }
    }

    pub(super) fn path(&self) -> &str {
        match self {
            Self::Create(path, _) | Self::Set(path, _) | Self::Delete(path) => path,
        }
    }
}

/// A session that several users share, and that one can close for all. It ends once it is closed and no call is in
/// flight.
#[derive(Clone, Debug)]
pub(super) struct SharedConnection(Arc<RwLock<Option<Connection>>>);

impl SharedConnection {
    pub(super) fn new(connection: Connection) -> Self {
        Self(Arc::new(RwLock::new(Some(connection))))
    }

    /// `None`: it was closed.
    pub(super) fn get(&self) -> Option<Connection> {
        self.0.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    pub(super) fn close(&self) {
        let connection = self.0.write().unwrap_or_else(PoisonError::into_inner).take();
        drop(connection);
    }

    /// Whether it has a user beside the store and the caller.
    pub(super) fn is_used_by_others(&self) -> bool {
        Arc::strong_count(&self.0) > 2
    }

    /// Whether only the caller has it.
    pub(super) fn is_unused(&self) -> bool {
        Arc::strong_count(&self.0) == 1
    }

    /// `None`: it has another user.
    pub(super) fn into_last(self) -> Option<Connection> {
        Arc::into_inner(self.0)?.into_inner().unwrap_or_else(PoisonError::into_inner)
    }
}
