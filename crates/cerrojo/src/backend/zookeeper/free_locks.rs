//! Taking a free exclusive lock in one request.
//!
//! A try must make no entry behind a holder, and a transaction can neither list a queue nor compare it. But it can create a node only if
//! that is missing, and delete one only if that is empty. So one transaction replaces the lock's node, and makes the first entry in the new
//! one. If it succeeds, the lock was free.
//!
//! A list beside a plain create would not do. The driver leaves Nagle's algorithm on and does not show its socket, so the second of two
//! requests often waits for the answer to the first.
//!
//! Only a node that Cerrojo has made is replaced: it has version 1. One that an administrator has made keeps its ACL.

use zookeeper_client::{CreateMode, Error as Driver, MultiWriteResult};

use super::{
    connection::add_replaceable,
    entry::Entry,
    error::{CallError, ZkError},
    lock_nodes::LockNode,
    session::{Taken, ZooKeeperSession, created},
};
use crate::{Share, sessions::Outlook, spi::Request};

/// The version of a lock's node that may be replaced.
const REPLACEABLE: i32 = 1;

impl ZooKeeperSession {
    /// Makes an entry that holds the lock, if the queue has none but `old`. That one is removed in the same step.
    pub(super) async fn take_if_free(
        &self,
        old: Option<&Entry>,
        request: &Request,
    ) -> Result<Taken, ZkError> {
        let (nodes, lock) = (&self.tree.lock_nodes, self.tree.lock(request.name()));
        if !request.share().is_exclusive() {
            return Ok(Taken::Not);
        }
        let mut node = match nodes.guess(&lock) {
            LockNode::Foreign => return Ok(Taken::Not),
            _ if old.is_some() => LockNode::Replaceable,
            node => node,
        };
        for _guess in 0..2 {
            node = match self.make_first((&lock, node), old, request).await {
                Ok(entry) => return Ok(Taken::By(entry)),
                Err(ZkError::Call(Driver::NodeExists)) => LockNode::Replaceable,
                Err(ZkError::Call(Driver::NoNode)) if old.is_none() => LockNode::Missing,
                Err(ZkError::Call(Driver::NotEmpty)) => {
                    nodes.note(&lock, LockNode::Replaceable);
                    return Ok(Taken::InUse);
                }
                Err(ZkError::Call(Driver::BadVersion)) => {
                    nodes.note(&lock, LockNode::Foreign);
                    break;
                }
                Err(ZkError::Call(Driver::NoAuth)) => {
                    nodes.note_missing_right();
                    break;
                }
                // The general way reports a refusal if that concerns it too.
                Err(error @ ZkError::Call(_)) if error.is_certain() => break,
                Err(error) => return Err(error),
            };
        }
        Ok(Taken::Not)
    }

    /// Creates the lock's node with the request's entry in it.
    async fn make_first(
        &self,
        (lock, node): (&str, LockNode),
        old: Option<&Entry>,
        request: &Request,
    ) -> Result<Entry, ZkError> {
        let (connection, tree, before) = (self.connection()?, &self.tree, self.tree.highest());
        let path = format!("{lock}/{}", self.new_name(request));
        let note = self.new_note(request).to_bytes();
        let written = connection.transaction(|writer| {
            if let Some(old) = old {
                writer.add_delete(old.path(), None)?;
            }
            if node == LockNode::Replaceable {
                writer.add_delete(lock, Some(REPLACEABLE))?;
            }
            add_replaceable(writer, tree, lock)?;
            writer.add_create(&path, &note, &tree.options(CreateMode::EphemeralSequential))
        });
        let written = self.as_heartbeat(written).await?;
        // Not all servers report the entry's metadata. The same transaction has created the lock's node.
        let [.., MultiWriteResult::SetData { stat }, MultiWriteResult::Create { path, .. }] =
            &written[..]
        else {
            return Err(CallError::Answer("other results than requests".to_owned()).into());
        };
        let (_, name) = path.rsplit_once('/').unwrap_or_default();
        let mut entry = Entry::new(lock, name, created(stat)?, Share::Exclusive);
        tree.check_rise(before, entry.number)?;
        entry.outlook = Outlook::holding();
        Ok(entry)
    }
}
