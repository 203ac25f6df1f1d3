//! etcd's messages, and builders for transactions. `cargo xtask wire` generates the messages from `wire/etcd.proto`.

mod call;
#[allow(unreachable_pub, clippy::all, reason = "made by a program")]
mod etcd;

use std::vec;

pub(super) use self::{call::Call, etcd::*};
use self::{
    compare::{CompareResult, CompareTarget, TargetUnion},
    range_request::{SortOrder, SortTarget},
    request_op::Request,
    response_op::Response,
};
use super::error::{CallError, EtcdError};

/// A range of keys.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Keys {
    start: Vec<u8>,
    end: Vec<u8>,
}

impl Keys {
    pub(super) fn beginning_with(prefix: &[u8]) -> Self {
        let mut end = prefix.to_vec();
        match end.last_mut() {
            // No text has a byte 255.
            Some(last) => *last += 1,
            None => return Self { start: vec![0], end: vec![0] },
        }
        Self { start: prefix.to_vec(), end }
    }

    /// The keys before a part of this range, and those behind it.
    pub(super) fn around(&self, part: Self) -> [Self; 2] {
        let before = Self { start: self.start.clone(), end: part.start };
        [before, Self { start: part.end, end: self.end.clone() }]
    }

    pub(super) fn contains(&self, key: &[u8]) -> bool {
        (&*self.start..&*self.end).contains(&key)
    }
}

impl Compare {
    fn equal(key: &[u8], target: CompareTarget, value: TargetUnion) -> Self {
        Self {
            result: CompareResult::Equal.into(),
            target: target.into(),
            key: key.to_vec(),
            target_union: Some(value),
            range_end: Vec::new(),
        }
    }

    /// The key was made by that revision; 0: there is none.
    pub(super) fn created(key: &[u8], revision: i64) -> Self {
        Self::equal(key, CompareTarget::Create, TargetUnion::CreateRevision(revision))
    }

    /// The key was last changed by that revision; 0: there is none.
    pub(super) fn changed(key: &[u8], revision: i64) -> Self {
        Self::equal(key, CompareTarget::Mod, TargetUnion::ModRevision(revision))
    }

    /// There are such keys, and that revision has made them all; 0: there is none.
    pub(super) fn all_created(keys: &Keys, revision: i64) -> Self {
        Self { range_end: keys.end.clone(), ..Self::created(&keys.start, revision) }
    }

    /// There are such keys, and none was made before that revision.
    pub(super) fn none_older(keys: &Keys, revision: i64) -> Self {
        Self { result: CompareResult::Greater.into(), ..Self::all_created(keys, revision - 1) }
    }
}

impl RangeRequest {
    pub(super) fn all(keys: &Keys) -> Self {
        Self { key: keys.start.clone(), range_end: keys.end.clone(), ..Self::default() }
    }

    pub(super) fn one(key: &[u8]) -> Self {
        Self { key: key.to_vec(), ..Self::default() }
    }

    /// The oldest key.
    pub(super) fn oldest(keys: &Keys) -> Self {
        Self { limit: 1, ..Self::all(keys) }.by_age(SortOrder::Ascend)
    }

    /// The newest keys, newest first.
    pub(super) fn youngest(keys: &Keys, limit: i64) -> Self {
        Self { limit, ..Self::all(keys) }.by_age(SortOrder::Descend)
    }

    fn by_age(self, order: SortOrder) -> Self {
        Self { sort_order: order.into(), sort_target: SortTarget::Create.into(), ..self }
    }
}

impl RangeResponse {
    pub(super) fn revision(&self) -> i64 {
        self.header.unwrap_or_default().revision
    }

    /// The first key of the result.
    pub(super) fn one(self) -> Option<KeyValue> {
        self.kvs.into_iter().next()
    }
}

/// The deletion of a key that has not changed.
pub(super) struct Removal {
    pub(super) key: Vec<u8>,
    /// The revision of its last change.
    pub(super) changed: i64,
}

impl From<RangeRequest> for RequestOp {
    fn from(range: RangeRequest) -> Self {
        Self { request: Some(Request::RequestRange(range)) }
    }
}

/// A nested transaction compares the state from before the whole batch.
impl From<TxnRequest> for RequestOp {
    fn from(txn: TxnRequest) -> Self {
        Self { request: Some(Request::RequestTxn(txn)) }
    }
}

impl RequestOp {
    pub(super) fn get(key: &[u8]) -> Self {
        RangeRequest::one(key).into()
    }

    /// With lease 0 the key is permanent.
    pub(super) fn put(key: &[u8], value: Vec<u8>, lease: i64) -> Self {
        let put = PutRequest { key: key.to_vec(), value, lease, ignore_lease: false };
        Self { request: Some(Request::RequestPut(put)) }
    }

    /// Changes an existing key and keeps its lease.
    pub(super) fn change(key: &[u8], value: Vec<u8>) -> Self {
        let put = PutRequest { key: key.to_vec(), value, lease: 0, ignore_lease: true };
        Self { request: Some(Request::RequestPut(put)) }
    }

    pub(super) fn delete(key: &[u8]) -> Self {
        let delete = DeleteRangeRequest { key: key.to_vec() };
        Self { request: Some(Request::RequestDeleteRange(delete)) }
    }
}

impl TxnRequest {
    /// A linearizable read.
    pub(super) fn read(read: RangeRequest) -> Self {
        Self::default().then([read.into()])
    }

    /// Deletes this key, if that revision was the last to change it; finds it otherwise.
    pub(super) fn remove(key: &[u8], changed: i64) -> Self {
        let delete = Self::when([Compare::changed(key, changed)]).then([RequestOp::delete(key)]);
        delete.otherwise([RequestOp::get(key)])
    }

    /// The read, if the transaction is nothing else.
    pub(super) fn only_read(&self) -> Option<&RangeRequest> {
        match (&*self.compare, &*self.success) {
            ([], [RequestOp { request: Some(Request::RequestRange(read)) }]) => Some(read),
            _ => None,
        }
    }

    /// The deletion, if the transaction is a [removal](Self::remove).
    pub(super) fn removal(&self) -> Option<Removal> {
        let [Compare { target_union: Some(TargetUnion::ModRevision(changed)), key, .. }] =
            &*self.compare
        else {
            return None;
        };
        let is_removal = *self == Self::remove(key, *changed);
        is_removal.then(|| Removal { key: key.clone(), changed: *changed })
    }

    /// The keys that it puts or deletes when its conditions hold.
    pub(super) fn written(&self) -> impl Iterator<Item = &Vec<u8>> {
        self.success.iter().filter_map(|it| match it.request.as_ref()? {
            Request::RequestPut(put) => Some(&put.key),
            Request::RequestDeleteRange(delete) => Some(&delete.key),
            Request::RequestRange(_) | Request::RequestTxn(_) => None,
        })
    }

    pub(super) fn when(compares: impl IntoIterator<Item = Compare>) -> Self {
        Self { compare: compares.into_iter().collect(), ..Self::default() }
    }

    pub(super) fn then(self, requests: impl IntoIterator<Item = RequestOp>) -> Self {
        Self { success: requests.into_iter().collect(), ..self }
    }

    pub(super) fn otherwise(self, requests: impl IntoIterator<Item = RequestOp>) -> Self {
        Self { failure: requests.into_iter().collect(), ..self }
    }
}

impl TxnResponse {
    /// Wraps the answer to a plain read as that of a transaction.
    pub(super) fn of_read(found: RangeResponse) -> Self {
        let header = found.header;
        let found = ResponseOp { response: Some(Response::ResponseRange(found)) };
        Self { header, succeeded: true, responses: vec![found] }
    }

    pub(super) fn revision(&self) -> i64 {
        self.header.unwrap_or_default().revision
    }

    /// The answers to the transactions that were sent as one.
    pub(super) fn parts(self) -> impl Iterator<Item = Self> {
        let header = self.header;
        self.responses.into_iter().filter_map(move |answer| match answer.response {
            Some(Response::ResponseTxn(part)) => Some(Self { header, ..part }),
            _ => None,
        })
    }

    /// The results of its reads, in order.
    pub(super) fn found(self) -> Found {
        Found(self.responses.into_iter())
    }
}

#[derive(Clone)]
pub(super) struct Found(vec::IntoIter<ResponseOp>);

impl Found {
    /// The result of the next read.
    pub(super) fn next_all(&mut self) -> Result<Vec<KeyValue>, EtcdError> {
        let found = self.0.find_map(|answer| match answer.response {
            Some(Response::ResponseRange(range)) => Some(range.kvs),
            _ => None,
        });
        found.ok_or(CallError::Answer("fewer results than requests".into()).into())
    }

    /// The first key of the last read.
    pub(super) fn last_one(mut self) -> Result<Option<KeyValue>, EtcdError> {
        let mut last = self.next_one()?;
        while let Ok(next) = self.next_one() {
            last = next;
        }
        Ok(last)
    }

    /// The first key of the next read.
    pub(super) fn next_one(&mut self) -> Result<Option<KeyValue>, EtcdError> {
        Ok(self.next_all()?.into_iter().next())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_removal_is_recognised() {
        let removal = TxnRequest::remove(b"a", 5).removal().unwrap();
        assert_eq!((&*removal.key, removal.changed), (&b"a"[..], 5));
        let compare = || TxnRequest::when([Compare::changed(b"a", 5)]);
        let others = [
            TxnRequest::read(RangeRequest::one(b"a")),
            compare().then([RequestOp::delete(b"b")]),
            compare().then([RequestOp::delete(b"a"), RequestOp::put(b"b", Vec::new(), 0)]),
        ];
        assert!(others.iter().all(|other| other.removal().is_none()));
    }

    #[test]
    fn a_plain_read_is_recognised() {
        let read = RangeRequest::one(b"a");
        assert_eq!(TxnRequest::read(read.clone()).only_read(), Some(&read));
        let compares = TxnRequest::when([Compare::changed(b"a", 5)]).then([read.clone().into()]);
        let writes = TxnRequest::default().then([read.into(), RequestOp::delete(b"a")]);
        assert!(compares.only_read().is_none() && writes.only_read().is_none());
    }
}
