//! Queries of all nodes: the checks at the start, and listing and breaking locks.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use super::{
    Redlock,
    ballot::{
        NodeCalls, STRAGGLER_WAIT, finish_in_background, until_decided, until_decided_and_longer,
    },
    client::RedlockClient,
    script,
};
use crate::{
    Error, ErrorKind, HolderInfo, LockName, Result, WaiterInfo,
    backend::redis::{error::RedisError, format, scan, script as single},
    clock::Instant,
    net::error::StoreError,
    spi::{Break, Inspect},
};

/// A larger difference between the nodes' clocks is logged.
const SKEW_MAX: Duration = Duration::from_millis(10);

/// The difference between a node's clock and ours, in ns: it lies between these two.
type Offset = (i128, i128);

impl RedlockClient {
    /// Checks all nodes. Fails if a server can never be a node, or if no majority answers.
    pub(super) async fn check_nodes(&self) -> Result<()> {
        let mut asked = self.ask_all(|node| async move { node.time().await });
        let (mut offsets, mut failures) = (Vec::new(), Vec::new());
        let quorum = self.count().quorum();
        let mut has_quorum = |number, answer| {
            match answer {
                Ok(read) => offsets.push((number, offset(read))),
                Err(error) => failures.push((number, error)),
            }
            offsets.len() >= quorum
        };
        // A slower node is checked by its handshake, before its first vote.
        until_decided_and_longer(&mut asked, STRAGGLER_WAIT, &mut has_quorum).await;
        finish_in_background(asked);
        self.compare(&offsets);
        let endpoint = |number: usize| self.nodes.get(number).map_or("", |node| &node.endpoint);
        let is_never = |error: &RedisError| error.kind_at_first() == ErrorKind::Invalid;
        let never = failures.iter().position(|(_, error)| is_never(error));
        match never.map(|at| failures.swap_remove(at)) {
            Some((number, error)) => Err(error.at_first(endpoint(number))),
            None if offsets.len() >= self.count().quorum() => Ok(()),
            None => {
                let why = failures.iter().map(|(number, error)| error.message(endpoint(*number)));
                let why = why.collect::<Vec<_>>().join("; ");
                let message = format!("redlock: no majority of the nodes can be reached: {why}");
                Err(Error::new(ErrorKind::Unavailable, message))
            }
        }
    }

    fn compare(&self, offsets: &[(usize, Offset)]) {
        let allowed = i128::try_from(SKEW_MAX.as_nanos()).unwrap_or(i128::MAX);
        let latest = offsets.iter().max_by_key(|(_, (least, _))| *least);
        let earliest = offsets.iter().min_by_key(|(_, (_, most))| *most);
        if let (Some((ahead, (least, _))), Some((behind, (_, most)))) = (latest, earliest)
            && least - most > allowed
        {
            let endpoint =
                |number: &usize| self.nodes.get(*number).map_or("", |node| &node.endpoint);
            let apart_ms = (least - most) / 1_000_000;
            let (ahead, behind) = (endpoint(ahead), endpoint(behind));
            tell!(warn, ahead, behind, %apart_ms, "the nodes' clocks differ: see to their NTP");
        }
    }

    /// The answers of the nodes. Without a majority of them, fails with this kind.
    ///
    /// A majority of answers that are `alike` tells what has a majority, so a node that hangs is not awaited then.
    pub(super) async fn receive<T: Send + 'static>(
        &self,
        mut asked: NodeCalls<Result<T, RedisError>>,
        kind: ErrorKind,
        alike: impl Fn(&T, &T) -> bool,
    ) -> Result<Vec<T>> {
        let (mut seen, mut failures) = (Vec::new(), Vec::new());
        until_decided_and_longer(&mut asked, STRAGGLER_WAIT, |_, answer| {
            match answer {
                Ok(one) => seen.push(one),
                Err(error) => failures.push(error),
            }
            let count = |last| seen.iter().filter(|one| alike(one, last)).count();
            seen.last().map_or(0, count) >= self.count().quorum()
        })
        .await;
        finish_in_background(asked);
        if seen.len() < self.count().quorum() {
            return Err(too_many_failed(kind, &failures));
        }
        Ok(seen)
    }
}

fn offset((time, before, after): (Duration, Instant, Instant)) -> Offset {
    let nanos = |instant: Instant| i128::from(instant.as_nanos());
    let time = i128::try_from(time.as_nanos()).unwrap_or(i128::MAX);
    (time - nanos(after), time - nanos(before))
}

/// The waiters that a majority of the nodes has. The nodes' orders may differ: a waiter's last position counts.
fn in_a_majority(queues: Vec<Vec<WaiterInfo>>, quorum: usize) -> Vec<WaiterInfo> {
    let mut seen = BTreeMap::new();
    for (position, waiter) in queues.into_iter().flat_map(|queue| queue.into_iter().enumerate()) {
        let (nodes, last, _) = seen.entry(waiter.id.clone()).or_insert((0, 0, waiter));
        (*nodes, *last) = (*nodes + 1, position.max(*last));
    }
    let mut agreed: Vec<_> = seen.into_values().filter(|(nodes, ..)| *nodes >= quorum).collect();
    agreed.sort_by_key(|(_, last, _)| *last);
    agreed.into_iter().map(|(.., waiter)| waiter).collect()
}

fn too_many_failed(kind: ErrorKind, failures: &[RedisError]) -> Error {
    let why = failures.iter().map(ToString::to_string).collect::<Vec<_>>().join("; ");
    Error::new(kind, format!("redlock: the request failed on too many nodes: {why}"))
}

impl Inspect for Redlock {
    /// Walks through all keys of all nodes.
    async fn list(&self, after: Option<&LockName>, limit: usize) -> Result<Vec<HolderInfo>> {
        let inner = &self.inner;
        let pattern = format::pattern(inner.format, &inner.space);
        let mut asked = inner.ask_all(|node| {
            let pattern = pattern.clone();
            async move { node.names(&pattern).await }
        });
        let (mut names, mut failures) = (BTreeSet::new(), Vec::new());
        until_decided(&mut asked, |_, answer| {
            match answer {
                Ok(keys) => names.extend(
                    keys.iter().filter_map(|key| format::name_of(inner.format, &inner.space, key)),
                ),
                Err(error) => failures.push(error),
            }
            false
        })
        .await;
        if inner.nodes.len() - failures.len() < inner.count().quorum() {
            return Err(too_many_failed(ErrorKind::Unavailable, &failures));
        }
        scan::holders(self, names, after, limit).await
    }

    async fn holder(&self, name: &LockName) -> Result<Option<HolderInfo>> {
        Ok(self.inner.holders(name).await?.into_iter().next())
    }

    async fn holders(&self, name: &LockName) -> Result<Vec<HolderInfo>> {
        self.inner.holders(name).await
    }

    async fn waiters(&self, name: &LockName) -> Result<Vec<WaiterInfo>> {
        let (inner, limit) = (&self.inner, self.inner.call_limit);
        let mut call = inner.call(&single::WAITERS, name, b"");
        call.arg(WaiterInfo::LISTED_MAX);
        let asked = inner.ask_all(|node| {
            let call = call.clone();
            async move { node.read_queue(limit, &call).await }
        });
        let queues = inner.receive(asked, ErrorKind::Unavailable, PartialEq::eq);
        let (queues, holders) = tokio::try_join!(queues, inner.holders(name))?;
        let mut waiters = in_a_majority(queues, inner.count().quorum());
        waiters.retain(|waiter| holders.iter().all(|holder| holder.owner != waiter.id));
        Ok(waiters)
    }

    async fn break_lock(&self, name: &LockName, when: Break) -> Result<Option<HolderInfo>> {
        self.inner.break_leases(name, None, when).await
    }

    async fn break_holder(
        &self,
        name: &LockName,
        holder: &str,
        when: Break,
    ) -> Result<Option<HolderInfo>> {
        self.inner.break_leases(name, Some(holder), when).await
    }

    async fn break_waiter(&self, name: &LockName, waiter: &str) -> Result<Option<WaiterInfo>> {
        // The queues also have the entry of a holder, which this list leaves out.
        let Some(found) = self.waiters(name).await?.into_iter().find(|found| found.id == waiter)
        else {
            return Ok(None);
        };
        let mut call = self.inner.call(&script::REMOVE_WAITER, name, b"");
        call.arg(waiter);
        let poll = self.inner.change(&script::REMOVE_WAITER, call).await;
        // A waiter that one node has told may have left the others by itself.
        let is_removed = poll.yes > 0 || self.inner.answer("remove a waiter for", name, &poll)?;
        Ok(is_removed.then_some(found))
    }

    /// There is never anything to remove: all that a lock leaves has an expiry.
    async fn prune(&self) -> Result<u64> {
        Ok(0)
    }
}
