//! Listing, breaking and pruning locks.

use std::net::IpAddr;

use super::{
    backend::ZooKeeperStore,
    connection::{Connection, Content},
    error::ZkError,
    queue::{Queue, owner_of},
    removal,
};
use crate::{
    HolderInfo, LockName, OwnerId, Result, WaiterInfo,
    kit::{note::Note, sessions::decode_name},
    spi::{Break, Inspect},
};

/// So many locks are asked for at a time.
const PAGE: usize = 256;
/// How often a step is tried while the entry keeps changing.
const TRIES_MAX: usize = 5;

/// The first entry of a lock, as it was read.
struct First {
    path: String,
    /// `None` for another program's entry.
    owner: Option<OwnerId>,
    content: Content,
    holder: HolderInfo,
}

impl First {
    /// Whether this is the same grant, perhaps in another session.
    fn is_of(&self, other: &Self) -> bool {
        self.path == other.path || self.owner.is_some() && self.owner == other.owner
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
                broken: is_broken,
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
    /// `None`: the queue was empty, or its first entry has gone since.
    async fn first(
        &self,
        connection: &Connection,
        name: &LockName,
        queue: &Queue,
    ) -> Result<Option<First>, ZkError> {
        let Some(entry) = queue.first() else { return Ok(None) };
        let path = format!("{}/{entry}", self.tree.lock(name));
        let content = connection.read(&path).await?;
        Ok(content.map(|content| {
            let holder = holder(name, entry, &content);
            First { path, owner: owner_of(entry), content, holder }
        }))
    }

    async fn holder_of(
        &self,
        connection: &Connection,
        name: &LockName,
    ) -> Result<Option<HolderInfo>, ZkError> {
        for _ in 0..TRIES_MAX {
            let queue = connection.queue(&self.tree.lock(name)).await?;
            match self.first(connection, name, &queue).await? {
                None if queue.first().is_some() => {}
                first => return Ok(first.map(|first| first.holder)),
            }
        }
        Err(ZkError::KeptChanging(name.clone()))
    }

    /// The holder of this queue, also if its entry moves to another session during the read. `None` if it has gone, even if
    /// the next one has entered.
    async fn holder_in(
        &self,
        connection: &Connection,
        name: &LockName,
        mut queue: Queue,
    ) -> Result<Option<First>, ZkError> {
        let owner = queue.first().and_then(owner_of);
        for _ in 0..TRIES_MAX {
            let first = self.first(connection, name, &queue).await?;
            if first.is_some() || owner.is_none() {
                return Ok(first);
            }
            queue = connection.queue(&self.tree.lock(name)).await?;
            if queue.first().and_then(owner_of) != owner {
                return Ok(None);
            }
        }
        Err(ZkError::KeptChanging(name.clone()))
    }

    async fn current_holder(
        &self,
        connection: &Connection,
        name: &LockName,
    ) -> Result<Option<First>, ZkError> {
        let queue = connection.queue(&self.tree.lock(name)).await?;
        self.holder_in(connection, name, queue).await
    }

    async fn waiters_of(
        &self,
        connection: &Connection,
        name: &LockName,
    ) -> Result<Vec<WaiterInfo>, ZkError> {
        let (lock, mut waiters) = (self.tree.lock(name), Vec::new());
        let queue = connection.queue(&lock).await?;
        let entries: Vec<_> = queue.waiters().take(WaiterInfo::LISTED_MAX).collect();
        for page in entries.chunks(PAGE) {
            let paths: Vec<_> = page.iter().map(|entry| format!("{lock}/{entry}")).collect();
            let contents = connection.read_each(&paths).await?;
            let found = page
                .iter()
                .zip(contents)
                .filter_map(|(entry, content)| Some(holder(name, entry, &content?)));
            waiters.extend(found.map(WaiterInfo::of_entry));
        }
        Ok(waiters)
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
                    Err(ZkError::KeptChanging(_)) => {}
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
        first: &First,
        when: Break,
    ) -> Result<bool, ZkError> {
        match when {
            Break::Now => removal::take_away(connection, &first.path, &first.content).await,
            Break::AtExpiry => removal::mark_broken(connection, &first.path, &first.content).await,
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
        (name, meant): (&LockName, &First),
        when: Break,
    ) -> Result<bool, ZkError> {
        let (mut changed, mut may_be_done) = (None, false);
        for _ in 0..TRIES_MAX {
            let seen = changed.as_ref().unwrap_or(meant);
            match self.break_as_seen(connection, seen, when).await {
                Ok(false) => {}
                Err(error) if error.is_connection_loss() => may_be_done = true,
                done => return done,
            }
            let queue = connection.settled_queue(&self.tree, &self.tree.lock(name)).await?;
            let first = self.holder_in(connection, name, queue).await?;
            changed = first.filter(|now| now.is_of(meant));
            if changed.is_none() {
                return Ok(may_be_done);
            }
        }
        Err(ZkError::KeptChanging(name.clone()))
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

    async fn waiters(&self, name: &LockName) -> Result<Vec<WaiterInfo>> {
        self.ask(|connection| async move { self.waiters_of(&connection, name).await }).await
    }

    async fn break_lock(&self, name: &LockName, when: Break) -> Result<Option<HolderInfo>> {
        let look = |connection| async move { self.current_holder(&connection, name).await };
        let Some(meant) = self.ask(look).await? else { return Ok(None) };
        if when == Break::AtExpiry && meant.owner.is_none() {
            return Err(self.tree.error(ZkError::Foreign(meant.path)));
        }
        let grant = (name, &meant);
        let broken = |connection| async move { self.break_grant(&connection, grant, when).await };
        Ok(self.change(broken).await?.then_some(meant.holder))
    }

    /// The servers remove empty nodes themselves, but not at once.
    async fn prune(&self) -> Result<u64> {
        if !self.tree.format.is_own() {
            return Ok(0);
        }
        self.ask(|connection| async move { self.remove_empty(&connection).await }).await
    }
}
