//! Finding the entry by which an owner holds a lock, and changing its note.

use super::{
    connection::{Connection, Content},
    error::{CallError, ZkError},
    queue::{Queue, asked_share},
    tree::Tree,
};
use crate::{Activity, LockName, OwnerId, Share, spi::note::Note};

/// How often a change is tried while the entry keeps changing.
const TRIES_MAX: usize = 5;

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
