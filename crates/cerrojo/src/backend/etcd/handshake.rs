//! Which store is behind a connection.
//!
//! A restore from a snapshot sets back the revisions, which are the fencing tokens, and usually keeps the cluster id.
//! But no log entry raises the revision by more than one. So the lead of the log index over the revision never shrinks,
//! unless the log has restarted. That lead is stored beside the store's id.
//!
//! Other programs' leases can rebuild the lead. A client that has seen a later revision still detects the restore. It
//! deletes the id, so that later clients detect it too.
//!
//! Both checks can miss a restore, so the operator must delete the id too. The second fails if more has been written
//! since than was lost. The first needs the log index, which etcd 3.4.42 and later, 3.5.28 to 3.5.31 and 3.6.0 to
//! 3.6.11 show only to administrators.

use serde::{Deserialize, Serialize};

use super::{
    connection::Connection,
    error::EtcdError,
    keys::KeySpace,
    wire::{Compare, DeleteRangeRequest, RangeRequest, RequestOp, StatusRequest, TxnRequest},
};
use crate::{ErrorKind, StoreId, net::error::StoreError};

/// A revision is seen a little before the index of its entry.
const SLACK: i64 = 8;

/// The content of the store's own key.
#[derive(Debug, Serialize, Deserialize)]
struct StoreRecord {
    store: String,
    cluster: String,
    ahead: i64,
}

/// The store's state, as one member reports it.
#[derive(Debug)]
pub(super) struct StoreState {
    record: Option<StoreRecord>,
    /// When it was last written; 0: never.
    changed: i64,
    cluster: String,
    revision: i64,
    /// The member's log index. `None` where the user may not ask.
    index: Option<i64>,
}

impl StoreState {
    pub(super) async fn ask(connection: &Connection, space: &KeySpace) -> Result<Self, EtcdError> {
        // A linearizable read: the member knows all earlier writes.
        let read = connection.ask(RangeRequest::one(&space.store()));
        let (answer, early) = tokio::join!(read, index(connection));
        let answer = answer?;
        let header = answer.header.unwrap_or_default();
        let key = answer.one();
        let mut state = Self {
            record: key.as_ref().and_then(|key| serde_json::from_slice(&key.value).ok()),
            changed: key.map_or(0, |key| key.mod_revision),
            cluster: format!("{:x}", header.cluster_id),
            revision: header.revision,
            index: early?,
        };
        // An index from before the revision can only understate the lead. So it can confirm the store, but cannot prove a restore.
        if state.store().is_none() {
            state.index = index(connection).await?;
        }
        Ok(state)
    }

    /// No later answer of the same cluster has a lower revision.
    pub(super) fn revision(&self) -> i64 {
        self.revision
    }

    /// The id of the store; none where there is no store yet, or where it was restored from a copy.
    pub(super) fn store(&self) -> Option<StoreId> {
        let record = self.record.as_ref()?;
        let has_restarted =
            self.index.is_some_and(|index| index - self.revision + SLACK < record.ahead);
        let is_same = record.cluster == self.cluster && !has_restarted;
        record.store.parse().ok().filter(|_| is_same)
    }

    /// The transaction that gives the store a new id. `later` is a revision that was read after the index, so that
    /// the lead is not overestimated.
    pub(super) fn new_id(self, space: &KeySpace, later: i64) -> TxnRequest {
        let record = StoreRecord {
            store: StoreId::random().to_string(),
            cluster: self.cluster,
            ahead: self.index.map_or(i64::MIN, |index| index - later),
        };
        let (key, value) = (space.store(), serde_json::to_vec(&record).unwrap_or_default());
        let make = TxnRequest::when([Compare::changed(&key, self.changed)]);
        make.then([RequestOp::put(&key, value, 0)])
    }
}

/// Commits an empty change, so that the member knows all earlier writes. Before 3.5.28 a member may answer a read with
/// stale data after a pause.
pub(super) async fn catch_up(connection: &Connection, space: &KeySpace) -> Result<(), EtcdError> {
    // There is no such session.
    let nothing = DeleteRangeRequest { key: space.session(0) };
    connection.ask(nothing).await.map(drop)
}

/// Deletes the id of a restored store, so that new clients detect the restore.
pub(super) async fn delete_id(
    connection: &Connection,
    space: &KeySpace,
    (state, known): (&StoreState, StoreId),
) -> Result<(), EtcdError> {
    let names_known = |record: &StoreRecord| record.store == known.to_string();
    if state.record.as_ref().is_some_and(names_known) {
        let key = space.store();
        let same = TxnRequest::when([Compare::changed(&key, state.changed)]);
        connection.ask(same.then([RequestOp::delete(&key)])).await?;
    }
    Ok(())
}

/// The member's log index. `None` where only administrators may read it.
async fn index(connection: &Connection) -> Result<Option<i64>, EtcdError> {
    match connection.ask(StatusRequest {}).await {
        Ok(status) => Ok(Some(status.raft_applied_index.cast_signed())),
        Err(error) if error.kind() == ErrorKind::Invalid => Ok(None),
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn state(cluster: &str, index: i64, revision: i64) -> StoreState {
        let store = "0123456789abcdef0123456789abcdef".to_owned();
        let record = Some(StoreRecord { store, cluster: "c".to_owned(), ahead: 3 });
        StoreState { record, changed: 1, cluster: cluster.to_owned(), revision, index: Some(index) }
    }

    #[test]
    fn a_cluster_that_goes_on_is_the_same_store() {
        for (index, revision) in [(10, 7), (1_000, 990), (1_000_000, 7)] {
            assert!(state("c", index, revision).store().is_some(), "{index} {revision}");
        }
        assert!(StoreState { index: None, ..state("c", 4, 100) }.store().is_some());
    }

    #[test]
    fn a_restored_one_is_another() {
        assert_eq!(state("c", 4, 100).store(), None);
        assert_eq!(state("d", 1_000, 7).store(), None);
        assert_eq!(StoreState { record: None, ..state("c", 10, 7) }.store(), None);
    }
}
