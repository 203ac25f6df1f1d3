//! Listing, breaking and pruning locks.

use std::net::IpAddr;

use futures_util::future::{join_all, try_join_all};

use super::{
    backend::ZooKeeperStore,
    connection::{Connection, Content},
    error::{CallError, ZkError},
    jobs,
    notes::{self, read_downgrade, share_of},
    queue::{Queue, owner_of},
};
use crate::{
    HolderInfo, JobInfo, LockName, OwnerId, Result, Share, WaiterInfo,
    sessions::decode_name,
    spi::{Break, Inspect, JobChange, JobChanged, note::Note},
};

/// How many locks or entries are read or broken at a time.
const PAGE: usize = 256;
/// How often a step is tried, without a pause, while the entry keeps changing.
const TRIES_MAX: usize = 5;

/// An entry as it was read.
struct Seen {
    node: String,
    content: Content,
    holder: HolderInfo,
}

impl Seen {
    fn into_waiter(self) -> WaiterInfo {
        // An entry that has moved is a new node.
        let since_ms = Note::read(&self.content.0).and_then(|note| note.since_ms);
        WaiterInfo::of_entry(self.holder, since_ms.or(u64::try_from(self.content.1.ctime).ok()))
    }
}

fn holder(name: &LockName, entry: &str, (content, stat): &Content) -> HolderInfo {
    let token = u64::try_from(stat.czxid).ok();
    match (owner_of(entry), Note::read(content)) {
        (Some(owner), note) => {
            let (is_broken, note) =
                (note.as_ref().is_none_or(|it| it.broken), note.unwrap_or_default());
            HolderInfo {
                token: note.token.map(Into::into).or(token),
                identity: note.identity(),
                activity: note.activity(),
                broken: is_broken,
                share: share_of(entry, content),
                ..HolderInfo::new(name.clone(), &owner)
            }
        }
        (None, _) => HolderInfo { token, ..another_programs(name, entry, content) },
    }
}

/// Curator stores its address or a text of the user's; kazoo stores a text of the user's.
fn another_programs(name: &LockName, entry: &str, content: &[u8]) -> HolderInfo {
    let mut holder = HolderInfo::new(name.clone(), &OwnerId::from_bytes([0; 16]));
    let id = entry.strip_prefix("_c_").unwrap_or(entry);
    holder.owner = id.chars().take(8).collect();
    let text = String::from_utf8_lossy(content).chars().filter(|c| !c.is_control()).collect();
    let text = Some(text).filter(|text: &String| !text.is_empty());
    match text.as_ref().is_some_and(|text| text.parse::<IpAddr>().is_ok()) {
        true => holder.identity.host = text,
        false => holder.identity.label = text,
    }
    holder
}

impl ZooKeeperStore {
    async fn read_entry(
        &self,
        connection: &Connection,
        name: &LockName,
        node: &str,
    ) -> Result<Option<Seen>, ZkError> {
        let content = connection.read(&format!("{}/{node}", self.tree.lock(name))).await?;
        Ok(content.map(|content| {
            let holder = holder(name, node, &content);
            Seen { node: node.to_owned(), content, holder }
        }))
    }

    async fn holder_of(
        &self,
        connection: &Connection,
        name: &LockName,
    ) -> Result<Option<HolderInfo>, ZkError> {
        for _ in 0..TRIES_MAX {
            let queue = connection.queue(&self.tree.lock(name)).await?;
            let Some(first) = queue.first() else { return Ok(None) };
            if let Some(first) = self.read_entry(connection, name, first).await? {
                return Ok(Some(first.holder));
            }
        }
        Err(CallError::KeptMoving(name.clone()).into())
    }

    /// Reads these entries, also if they move to another session meanwhile. Those that have gone are left out.
    async fn follow(
        &self,
        connection: &Connection,
        name: &LockName,
        nodes: &[String],
    ) -> Result<Vec<Seen>, ZkError> {
        let mut found: Vec<Option<Seen>> = nodes.iter().map(|_| None).collect();
        let mut open: Vec<_> = found.iter_mut().zip(nodes.iter().cloned()).collect();
        for _ in 0..TRIES_MAX {
            let reads = open.iter().map(|(_, node)| self.read_entry(connection, name, node));
            let reads = try_join_all(reads.collect::<Vec<_>>()).await?;
            open.iter_mut().zip(reads).for_each(|((slot, _), seen)| **slot = seen);
            open.retain(|(slot, node)| slot.is_none() && owner_of(node).is_some());
            if !open.is_empty() {
                let queue = connection.queue(&self.tree.lock(name)).await?;
                open.retain_mut(|(_, node)| {
                    queue.same_as(node).map(|now| now.clone_into(node)).is_some()
                });
            }
            if open.is_empty() {
                return Ok(found.into_iter().flatten().collect());
            }
        }
        Err(CallError::KeptMoving(name.clone()).into())
    }

    /// The holders of this queue that are still there, and none that has entered since.
    async fn holders_in(
        &self,
        connection: &Connection,
        name: &LockName,
        mut queue: Queue,
    ) -> Result<Vec<Seen>, ZkError> {
        let first = queue.holders().get(..1).unwrap_or_default();
        let mut holders = self.follow(connection, name, first).await?;
        if holders.first().is_some_and(|first| first.holder.share == Share::Shared) {
            queue.downgrade_first();
        }
        for some in queue.holders().get(1..).unwrap_or_default().chunks(PAGE) {
            holders.extend(self.follow(connection, name, some).await?);
        }
        Ok(holders)
    }

    /// Reads again if all holders have gone during the read, since others may have entered.
    async fn holders_of(
        &self,
        connection: &Connection,
        name: &LockName,
    ) -> Result<Vec<Seen>, ZkError> {
        for _ in 0..TRIES_MAX {
            let queue = connection.queue(&self.tree.lock(name)).await?;
            let is_free = queue.first().is_none();
            let holders = self.holders_in(connection, name, queue).await?;
            if is_free || !holders.is_empty() {
                return Ok(holders);
            }
        }
        Err(CallError::KeptMoving(name.clone()).into())
    }

    async fn waiters_of(
        &self,
        connection: &Connection,
        name: &LockName,
    ) -> Result<Vec<Seen>, ZkError> {
        let (lock, mut waiters) = (self.tree.lock(name), Vec::new());
        let mut queue = connection.queue(&lock).await?;
        if let Some(next) = queue.waiters().first().cloned() {
            read_downgrade(connection, (&lock, &mut queue), &next).await?;
        }
        let entries = queue.waiters();
        for page in entries.get(..WaiterInfo::LISTED_MAX).unwrap_or(entries).chunks(PAGE) {
            waiters.extend(self.follow(connection, name, page).await?);
        }
        Ok(waiters)
    }

    /// Marks a waiter for removal, and retries while its entry changes.
    async fn dismiss(
        &self,
        connection: &Connection,
        name: &LockName,
        id: &str,
    ) -> Result<Option<WaiterInfo>, ZkError> {
        for _ in 0..TRIES_MAX {
            let waiters = self.waiters_of(connection, name).await?;
            let Some(meant) = waiters.into_iter().find(|seen| seen.holder.owner == id) else {
                return Ok(None);
            };
            let path = format!("{}/{}", self.tree.lock(name), meant.node);
            if notes::dismiss(connection, &path, &meant.content).await? {
                return Ok(Some(meant.into_waiter()));
            }
        }
        Err(CallError::KeptMoving(name.clone()).into())
    }

    async fn holder_of_each(
        &self,
        connection: &Connection,
        names: &[LockName],
    ) -> Result<Vec<HolderInfo>, ZkError> {
        let locks: Vec<_> = names.iter().map(|name| self.tree.lock(name)).collect();
        let queues = connection.nodes_of_each(&locks).await?.into_iter().map(Queue::of);
        let firsts: Vec<_> = names
            .iter()
            .zip(queues)
            .filter_map(|(name, queue)| Some((name, queue.first()?.to_owned())))
            .collect();
        let paths: Vec<_> = firsts
            .iter()
            .map(|(name, entry)| format!("{}/{entry}", self.tree.lock(name)))
            .collect();
        let contents = connection.read_each(&paths).await?;
        let mut holders = Vec::new();
        for ((name, entry), content) in firsts.iter().zip(contents) {
            match content {
                Some(content) => holders.push(holder(name, entry, &content)),
                // A lock that changes hands all the time is left out.
                None => match self.holder_of(connection, name).await {
                    Err(ZkError::Common(CallError::KeptMoving(_))) => {}
                    holder => holders.extend(holder?),
                },
            }
        }
        Ok(holders)
    }

    /// False: it has changed meanwhile, or has gone.
    async fn break_as_seen(
        &self,
        connection: &Connection,
        (name, seen): (&LockName, &Seen),
        when: Break,
    ) -> Result<bool, ZkError> {
        let path = format!("{}/{}", self.tree.lock(name), seen.node);
        match when {
            Break::Now => notes::take_away(connection, &path, &seen.content).await,
            Break::AtExpiry if owner_of(&seen.node).is_none() => Err(ZkError::Foreign(path)),
            Break::AtExpiry => notes::mark_broken(connection, &path, &seen.content).await,
        }
    }

    async fn names(&self, connection: &Connection) -> Result<Vec<LockName>, ZkError> {
        let nodes = connection.nodes(&self.tree.root).await?;
        let mut names: Vec<_> = nodes.iter().filter_map(|node| decode_name(node)).collect();
        names.sort_unstable();
        Ok(names)
    }

    async fn page(
        &self,
        connection: &Connection,
        after: Option<&LockName>,
        limit: usize,
    ) -> Result<Vec<HolderInfo>, ZkError> {
        let names = self.names(connection).await?;
        let from = names.partition_point(|name| after.is_some_and(|after| name <= after));
        let mut holders = Vec::new();
        for some in names.get(from..).unwrap_or_default().chunks(PAGE) {
            holders.extend(self.holder_of_each(connection, some).await?);
            if holders.len() >= limit {
                break;
            }
        }
        holders.truncate(limit);
        Ok(holders)
    }

    /// Breaks this grant and no later one. Retries while the same grant changes. False: it has ended by itself.
    async fn break_grant(
        &self,
        connection: &Connection,
        (name, meant): (&LockName, &Seen),
        when: Break,
    ) -> Result<bool, ZkError> {
        let (mut changed, mut may_be_done) = (None, false);
        for _ in 0..TRIES_MAX {
            let seen = changed.as_ref().unwrap_or(meant);
            match self.break_as_seen(connection, (name, seen), when).await {
                Ok(false) => {}
                Err(error) if error.is_connection_loss() => may_be_done = true,
                done => return done,
            }
            let queue = connection.settled_queue(&self.tree, &self.tree.lock(name)).await?;
            let now = queue.same_as(&meant.node).map(str::to_owned);
            changed = self.follow(connection, name, now.as_slice()).await?.pop();
            // In a new node of the lock, a later grant to the same owner can have the same position.
            changed = changed.filter(|seen| seen.holder.token == meant.holder.token);
            if changed.is_none() {
                return Ok(may_be_done);
            }
        }
        Err(CallError::KeptMoving(name.clone()).into())
    }

    /// Returns the earliest of these grants that was still there.
    async fn break_grants(
        &self,
        name: &LockName,
        grants: &[Seen],
        when: Break,
    ) -> Result<Option<HolderInfo>> {
        let mut earliest = None;
        for some in grants.chunks(PAGE) {
            let breaks = some.iter().map(|meant| {
                self.change(move |connection| async move {
                    self.break_grant(&connection, (name, meant), when).await
                })
            });
            for (meant, broken) in some.iter().zip(join_all(breaks.collect::<Vec<_>>()).await) {
                earliest = earliest.or(broken?.then_some(meant));
            }
        }
        Ok(earliest.map(|meant| meant.holder.clone()))
    }

    async fn remove_empty(&self, connection: &Connection) -> Result<u64, ZkError> {
        let mut removed = 0;
        for some in self.names(connection).await?.chunks(PAGE) {
            let locks: Vec<_> = some.iter().map(|name| self.tree.lock(name)).collect();
            removed += connection.remove_empty(&locks).await?;
        }
        Ok(removed)
    }
}

impl Inspect for ZooKeeperStore {
    async fn list(&self, after: Option<&LockName>, limit: usize) -> Result<Vec<HolderInfo>> {
        self.ask(|connection| async move { self.page(&connection, after, limit).await }).await
    }

    async fn holder(&self, name: &LockName) -> Result<Option<HolderInfo>> {
        self.ask(|connection| async move { self.holder_of(&connection, name).await }).await
    }

    async fn holders(&self, name: &LockName) -> Result<Vec<HolderInfo>> {
        let look = |connection| async move { self.holders_of(&connection, name).await };
        Ok(self.ask(look).await?.into_iter().map(|seen| seen.holder).collect())
    }

    async fn waiters(&self, name: &LockName) -> Result<Vec<WaiterInfo>> {
        let look = |connection| async move { self.waiters_of(&connection, name).await };
        Ok(self.ask(look).await?.into_iter().map(Seen::into_waiter).collect())
    }

    async fn break_lock(&self, name: &LockName, when: Break) -> Result<Option<HolderInfo>> {
        let look = |connection: Connection| async move {
            let queue = connection.queue(&self.tree.lock(name)).await?;
            self.holders_in(&connection, name, queue).await
        };
        self.break_grants(name, &self.ask(look).await?, when).await
    }

    async fn break_holder(
        &self,
        name: &LockName,
        holder: &str,
        when: Break,
    ) -> Result<Option<HolderInfo>> {
        let look = |connection| async move { self.holders_of(&connection, name).await };
        let meant = self.ask(look).await?.into_iter().find(|seen| seen.holder.owner == holder);
        self.break_grants(name, meant.as_slice(), when).await
    }

    async fn break_waiter(&self, name: &LockName, waiter: &str) -> Result<Option<WaiterInfo>> {
        self.change(|connection| async move { self.dismiss(&connection, name, waiter).await }).await
    }

    /// The servers remove empty nodes themselves, but not at once.
    async fn prune(&self) -> Result<u64> {
        if !self.tree.format.is_own() {
            return Ok(0);
        }
        self.ask(|connection| async move { self.remove_empty(&connection).await }).await
    }

    async fn job(&self, name: &LockName) -> Result<JobInfo> {
        jobs::read(self, name).await?.parse(name)
    }

    async fn job_names(&self, after: Option<&LockName>, limit: usize) -> Result<Vec<LockName>> {
        jobs::names(self, after, limit).await
    }

    async fn change_job(&self, name: &LockName, change: &JobChange) -> Result<Option<JobChanged>> {
        jobs::change(self, name, change).await
    }
}
