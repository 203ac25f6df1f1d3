//! Plain requests in place of transactions.
//!
//! Before 3.4.20 and 3.5.7 a full server refuses every transaction, even one that only reads or deletes. And 3.5 before
//! 3.5.7 may crash when a read-only transaction is cancelled. Plain requests have neither problem.

use super::{
    error::EtcdError,
    link::Link,
    wire::{DeleteRangeRequest, RangeRequest, Removal, TxnRequest, TxnResponse},
};

/// Does the transaction, as a plain read if it is no more than that.
pub(super) async fn ask(link: &Link, txn: TxnRequest) -> Result<TxnResponse, EtcdError> {
    if let Some(read) = txn.only_read() {
        return link.ask(read.clone()).await.map(TxnResponse::of_read);
    }
    let removal = txn.removal();
    match (link.ask(txn).await, removal) {
        (Err(error), Some(removal)) if error.is_database_full() => remove(link, removal).await,
        (answer, _) => answer,
    }
}

/// In two steps. The key cannot change in between, because the database is full.
async fn remove(link: &Link, removal: Removal) -> Result<TxnResponse, EtcdError> {
    let Removal { key, changed } = removal;
    let found = link.ask(RangeRequest::one(&key)).await?;
    let is_as_seen = found.kvs.first().is_some_and(|it| it.mod_revision == changed);
    let succeeded =
        is_as_seen && link.ask(DeleteRangeRequest { key }).await.map(|done| done.deleted > 0)?;
    Ok(TxnResponse { succeeded, ..TxnResponse::of_read(found) })
}
