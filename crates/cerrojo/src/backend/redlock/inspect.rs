//! Queries of all nodes: the checks at the start, the holders and waiters that a majority has, and breaking their leases.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use redis::Cmd;

use super::{
    Redlock,
    ballot::{
        NodeCalls, STRAGGLER_WAIT, finish_in_background, until_decided, until_decided_and_longer,
    },
    client::RedlockClient,
    script,
};
use crate::{
    Error, ErrorKind, HolderInfo, Identity, JobInfo, LockName, Result, Share, WaiterInfo,
    backend::redis::{
        error::RedisError,
        format::{self, LockState, Pattern},
        inspect::{self, Breaking},
        script as single,
    },
    clock::Instant,
    net::error::StoreError,
    spi::{Break, Inspect, JobChange, JobChanged},
};

/// A larger difference between the nodes' clocks is logged.
const SKEW_MAX: Duration = Duration::from_millis(10);

/// The difference between a node's clock and ours, in ns: it lies between these two.
type Offset = (i128, i128);

/// The leases of each owner: one for each node that has it, with its position there.
type Leases = BTreeMap<Vec<u8>, Vec<(usize, LockState)>>;

/// What the nodes have answered to a read or a break.
struct Answers {
    leases: Leases,
    /// How many nodes failed, or did not answer in time.
    unheard: usize,
}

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

    /// The matching keys of all nodes that answer, which must be a majority.
    pub(super) async fn scan(&self, pattern: &Pattern) -> Result<Vec<String>> {
        let mut asked = self.ask_all(|node| {
            let pattern = pattern.clone();
            async move { node.names(&pattern).await }
        });
        let (mut keys, mut failures) = (Vec::new(), Vec::new());
        until_decided(&mut asked, |_, answer| {
            match answer {
                Ok(found) => keys.extend(found),
                Err(error) => failures.push(error),
            }
            false
        })
        .await;
        if self.nodes.len() - failures.len() < self.count().quorum() {
            return Err(too_many_failed(ErrorKind::Unavailable, &failures));
        }
        Ok(keys)
    }

    /// The earliest first.
    pub(super) async fn holders(&self, name: &LockName) -> Result<Vec<HolderInfo>> {
        Ok(self.with_majority(name, self.read_leases(name).await?))
    }

    /// Breaks the lease of `holder`, or all leases, and returns the earliest. Reads first, so that a slow node does not break
    /// the next holder's lock.
    async fn break_leases(
        &self,
        name: &LockName,
        holder: Option<&str>,
        when: Break,
    ) -> Result<Option<HolderInfo>> {
        let meant = self.to_be_broken(self.read_leases(name).await?, holder);
        if meant.leases.is_empty() {
            return Ok(None);
        }
        let take = (&*script::BREAK, self.call(&script::BREAK, name, b""));
        let breaking = Breaking::new(self.call_to_read(name), take, self.format, when);
        let (limit, owner_len) = (self.call_limit, self.format.owner_len());
        let shared = Arc::new((breaking, meant));
        let asked = self.ask_all(|node| {
            let shared = Arc::clone(&shared);
            async move {
                let (breaking, meant) = &*shared;
                let is_meant = |seen: &LockState| meant.leases.contains_key(seen.owner(owner_len));
                breaking.of(&node.link, limit, &is_meant).await
            }
        });
        let answers = self.receive(asked, ErrorKind::Indeterminate, |_, _| false).await?;
        let broken = self.by_owner(answers);
        self.check_broken(name, &shared.1, &broken)?;
        let earliest = self.with_majority(name, broken).into_iter().next();
        Ok(earliest.map(|holder| HolderInfo { broken: true, ..holder }))
    }

    /// Fails if the nodes that failed decide whether a holder was broken on a majority. Renewals may fill in the others.
    fn check_broken(&self, name: &LockName, meant: &Answers, broken: &Answers) -> Result<()> {
        let (quorum, failed) = (self.count().quorum(), broken.unheard);
        let is_open = |(owner, found): (&Vec<u8>, &Vec<_>)| {
            let done = broken.leases.get(owner).map_or(0, Vec::len);
            found.len() + meant.unheard >= quorum && done < quorum && done + failed >= quorum
        };
        if !meant.leases.iter().any(is_open) {
            return Ok(());
        }
        let message = format!(
            "redlock: `{name}` may still be held: the break failed on {failed} of the {} nodes. Break it again when they are back",
            self.nodes.len()
        );
        Err(Error::new(ErrorKind::Indeterminate, message))
    }

    /// An owner counts as a holder if the nodes that were not heard could give it a majority.
    fn to_be_broken(&self, read: Answers, holder: Option<&str>) -> Answers {
        let Answers { mut leases, unheard } = read;
        let quorum = self.count().quorum();
        // While nobody has a majority, the other owners can still block the lock.
        if holder.is_some() || leases.values().any(|found| found.len() >= quorum) {
            leases.retain(|owner, found| {
                found.len() + unheard >= quorum
                    && holder.is_none_or(|holder| format::shown(owner) == holder)
            });
        }
        Answers { leases, unheard }
    }

    fn call_to_read(&self, name: &LockName) -> Cmd {
        let mut call = self.call(&single::HOLDER, name, b"");
        call.arg(Share::HOLDERS_MAX);
        call
    }

    async fn read_leases(&self, name: &LockName) -> Result<Answers> {
        let (limit, call) = (self.call_limit, Arc::new(self.call_to_read(name)));
        let asked = self.ask_all(|node| {
            let call = Arc::clone(&call);
            async move { node.read_lock(limit, &call).await }
        });
        let length = self.format.owner_len();
        let alike = |one: &Vec<LockState>, other: &Vec<LockState>| {
            let [one, other] = [one, other].map(|leases| {
                leases.iter().map(|seen| seen.owner(length)).collect::<BTreeSet<_>>()
            });
            one == other
        };
        Ok(self.by_owner(self.receive(asked, ErrorKind::Unavailable, alike).await?))
    }

    fn by_owner(&self, nodes: Vec<Vec<LockState>>) -> Answers {
        let unheard = self.nodes.len() - nodes.len();
        let (mut leases, owner_len) = (Leases::new(), self.format.owner_len());
        for (position, seen) in nodes.into_iter().flat_map(|node| node.into_iter().enumerate()) {
            leases.entry(seen.owner(owner_len).to_vec()).or_default().push((position, seen));
        }
        Answers { leases, unheard }
    }

    fn with_majority(&self, name: &LockName, answers: Answers) -> Vec<HolderInfo> {
        let Answers { leases, unheard } = answers;
        let holders =
            leases.into_values().filter_map(|found| self.majority_holder(name, found, unheard));
        let mut holders: Vec<_> = holders.collect();
        holders.sort_by_key(|(position, _)| *position);
        holders.into_iter().map(|(_, holder)| holder).collect()
    }

    /// The owner with the end of its majority, and its position. The nodes' orders may differ, so the middle position counts.
    fn majority_holder(
        &self,
        name: &LockName,
        mut found: Vec<(usize, LockState)>,
        unheard: usize,
    ) -> Option<(usize, HolderInfo)> {
        let (last_of_majority, owner_len) = (self.count().quorum() - 1, self.format.owner_len());
        found.sort_by_key(|(position, _)| *position);
        let position = found.get(last_of_majority)?.0;
        found.sort_by_key(|(_, seen)| Reverse(seen.pttl));
        // The nodes that were not heard may have a renewal that some of these have missed.
        let pttl = found.get(last_of_majority.saturating_sub(unheard))?.1.pttl;
        let lease = LockState { pttl, ..found.get(last_of_majority)?.1.clone() };
        let mut holder = format::holder(self.format, name, &lease)?;
        // A node that got the lease from a renewal by owner id knows neither who holds it nor since when.
        let is_known = |holder: &HolderInfo| holder.identity != Identity::default();
        let mut all = found.iter().filter_map(|(_, seen)| format::holder(self.format, name, seen));
        if !is_known(&holder)
            && let Some(known) = all.find(is_known)
        {
            holder = HolderInfo { ends_in: holder.ends_in, broken: holder.broken, ..known };
        }
        // A node may have missed a downgrade.
        if found.iter().any(|(_, seen)| seen.share(owner_len) == Share::Shared) {
            holder.share = Share::Shared;
        }
        Some((position, holder))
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
        let keys = inner.scan(&format::pattern(inner.format, &inner.space)).await?;
        let names = keys
            .iter()
            .filter_map(|key| format::name_of(inner.format, &inner.space, key))
            .collect();
        inspect::holders(self, names, after, limit).await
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

    async fn job(&self, name: &LockName) -> Result<JobInfo> {
        self.inner.job(name).await
    }

    async fn job_names(&self, after: Option<&LockName>, limit: usize) -> Result<Vec<LockName>> {
        self.inner.job_names(after, limit).await
    }

    async fn change_job(&self, name: &LockName, change: &JobChange) -> Result<Option<JobChanged>> {
        self.inner.change_job(name, change).await
    }
}
