//! The note that is an entry's content: finding a holder's, and changing it for a downgrade, a break or a waiter's
//! removal.
//!
//! A downgrade only marks the note. A new name would need a move, and so a session for a lock that another process
//! keeps. Only the first entry can have been a writer, so a reader reads that one node, and only if nothing else keeps
//! it out.
//!
//! An entry that another process keeps is marked as broken before it is deleted. Heartbeats do not change the node, so
//! a late deletion alone would undo them. A late mark ends no lease early, and after the mark no renewal succeeds.
//!
//! A waiter's entry is only marked, and the waiter removes it. A deletion would not tell it why its entry has gone.

use std::time::Duration;

use zookeeper_client::Error as Driver;

use super::{
    connection::{Connection, Content, SharedConnection, next_event},
    error::{CallError, ZkError},
    queue::{Queue, asked_share},
    tree::Tree,
};
use crate::{Activity, LockName, OwnerId, Share, clock, runtime::rng, spi::note::Note};

/// How often a change is tried while the entry keeps changing.
const TRIES_MAX: usize = 5;

/// The pause after a watch has failed.
const PAUSE: Duration = Duration::from_secs(1);

/// What a queue and its entries say of an owner.
pub(super) enum Hold {
    /// The owner holds the lock by the node with this name and content.
    By(String, Content),
    /// The owner waits, or has no entry.
    None,
    /// An entry that decides has been removed or replaced since the queue was read.
    Changed,
}

pub(super) fn is_downgraded(content: &[u8]) -> bool {
    Note::read(content).is_some_and(|note| note.downgraded)
}

/// What an entry takes of its lock now.
pub(super) fn share_of(node: &str, content: &[u8]) -> Share {
    match asked_share(node) {
        Share::Exclusive if is_downgraded(content) => Share::Shared,
        share => share,
    }
}

/// Reads whether the first entry was downgraded, if that decides whether `node` holds. False: the first entry has gone.
pub(super) async fn read_downgrade(
    connection: &Connection,
    (lock, queue): (&str, &mut Queue),
    node: &str,
) -> Result<bool, ZkError> {
    let Some(writer) = queue.only_writer_before(node) else { return Ok(true) };
    let Some((content, _)) = connection.read(&format!("{lock}/{writer}")).await? else {
        return Ok(false);
    };
    if is_downgraded(&content) {
        queue.downgrade_first();
    }
    Ok(true)
}

pub(super) async fn hold_of(
    connection: &Connection,
    (lock, mut queue): (&str, Queue),
    owner: OwnerId,
) -> Result<Hold, ZkError> {
    let Some(node) = queue.first_of(owner).map(str::to_owned) else { return Ok(Hold::None) };
    if !read_downgrade(connection, (lock, &mut queue), &node).await? {
        return Ok(Hold::Changed);
    }
    if !queue.holders().contains(&node) {
        return Ok(Hold::None);
    }
    let content = connection.read(&format!("{lock}/{node}")).await?;
    Ok(content.map_or(Hold::Changed, |content| Hold::By(node, content)))
}

/// Marks the owner's exclusive hold as a reader's. Returns its share afterwards; `None`: it is not held, or is broken.
pub(super) async fn downgrade(
    connection: &Connection,
    tree: &Tree,
    hold: (&LockName, OwnerId),
) -> Result<Option<Share>, ZkError> {
    change_note(connection, tree, hold, |mut note, share| {
        note.downgraded |= share.is_exclusive();
        (note, if share.is_exclusive() { Share::Shared } else { share })
    })
    .await
}

/// False: the lock is not held, or is broken.
pub(super) async fn set_activity(
    connection: &Connection,
    tree: &Tree,
    hold: (&LockName, OwnerId),
    activity: Option<&Activity>,
) -> Result<bool, ZkError> {
    Ok(change_note(connection, tree, hold, |note, _| (note.with_activity(activity), ()))
        .await?
        .is_some())
}

/// Writes the note that `change` makes of the holder's note and share, unless it is the same. `None`: the lock is not held, or is broken.
async fn change_note<T>(
    connection: &Connection,
    tree: &Tree,
    (name, owner): (&LockName, OwnerId),
    change: impl Fn(Note, Share) -> (Note, T),
) -> Result<Option<T>, ZkError> {
    let (lock, mut lost) = (tree.lock(name), None);
    for _ in 0..TRIES_MAX {
        let queue = connection.settled_queue(tree, &lock).await?;
        let (node, (content, stat)) = match hold_of(connection, (&lock, queue), owner).await? {
            Hold::By(node, content) => (node, content),
            Hold::None => return Ok(None),
            Hold::Changed => continue,
        };
        let Some(before) = Note::read(&content).filter(|note| !note.broken) else {
            return Ok(None);
        };
        let (note, result) = change(before.clone(), share_of(&node, &content));
        if note == before {
            return Ok(Some(result));
        }
        match connection.replace(&format!("{lock}/{node}"), &note.to_bytes(), &stat).await {
            Ok(true) => return Ok(Some(result)),
            Ok(false) => {}
            // The next read shows whether it was done.
            Err(error) if error.is_connection_loss() => lost = Some(error),
            Err(error) => return Err(error),
        }
    }
    Err(lost.unwrap_or_else(|| CallError::KeptMoving(name.clone()).into()))
}

/// Marks a waiter's entry. False: it has changed since it was read, or has gone.
pub(super) async fn dismiss(
    connection: &Connection,
    path: &str,
    (content, stat): &Content,
) -> Result<bool, ZkError> {
    let note = Note::dismissing(content).ok_or_else(|| ZkError::ForeignWaiter(path.to_owned()))?;
    connection.replace(path, &note.to_bytes(), stat).await
}

/// Ready when [`dismiss`] has marked the entry. It holds no reference to the session while it waits, so that the
/// session can be closed.
pub(super) async fn until_dismissed(session: SharedConnection, path: Box<str>) {
    while let Some(connection) = session.get() {
        let watched = Box::pin(connection.watch(&path)).await;
        drop(connection);
        match watched {
            Ok(Some((content, _))) if Note::is_dismissal(&content) => return,
            Ok(Some((_, watcher))) => {
                if next_event(watcher).await.is_err() {
                    break;
                }
            }
            Ok(None) => break,
            Err(_) => clock::sleep(rng::jitter(PAUSE)).await,
        }
    }
    std::future::pending::<()>().await;
}

/// False: the entry has changed since it was read, or has gone.
pub(super) async fn mark_broken(
    connection: &Connection,
    path: &str,
    (content, stat): &Content,
) -> Result<bool, ZkError> {
    let mut note = Note::read(content).unwrap_or_default();
    note.broken = true;
    connection.replace(path, &note.to_bytes(), stat).await
}

/// False: the entry has changed since it was read, or has gone.
pub(super) async fn take_away(
    connection: &Connection,
    path: &str,
    seen: &Content,
) -> Result<bool, ZkError> {
    let (content, stat) = seen;
    if !is_renewable(content) {
        return connection.remove_if(path, stat).await;
    }
    match mark_broken(connection, path, seen).await {
        Ok(true) => {}
        // A user who may delete the node need not have the right to write it.
        Err(ZkError::Call(Driver::NoAuth)) => return connection.remove_if(path, stat).await,
        // Only the reply may be lost. A mark alone would block the lock for its TTL.
        Err(error) if error.is_connection_loss() => {
            let now = connection.read(path).await.unwrap_or_default();
            now.filter(|(content, _)| !is_renewable(content)).ok_or(error)?;
        }
        not_marked => return not_marked,
    }
    match connection.remove(path).await {
        Err(error) if error.is_certain() => Err(ZkError::OnlyBroken(Box::new(error))),
        // Its keeper may see the mark, and remove it first.
        removed => removed.map(|_| true),
    }
}

/// Whether it is an entry of ours without the mark.
fn is_renewable(content: &[u8]) -> bool {
    Note::read(content).is_some_and(|note| !note.broken)
}
