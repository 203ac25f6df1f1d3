//! The records of jobs: one persistent node for each.
//!
//! A change first writes the node above the records. That write tells the leader's time, and settles this session's earlier writes.

use zookeeper_client::{Error as Driver, Stat};

use super::{
    backend::ZooKeeperStore,
    connection::{Connection, Content},
    error::ZkError,
};
use crate::{
    LockName, Result, UtcTime,
    sessions::decode_name,
    spi::{JobChange, JobChanged, JobRecord},
};

fn record(content: Option<&Content>, touched: Option<Stat>) -> JobRecord {
    let text = content.map(|(bytes, _)| String::from_utf8_lossy(bytes).into_owned());
    let now_ms = touched.and_then(|stat| u64::try_from(stat.mtime).ok());
    JobRecord { text: text.unwrap_or_default(), store_time: now_ms.map(UtcTime::from_millis) }
}

pub(super) async fn read(store: &ZooKeeperStore, name: &LockName) -> Result<JobRecord> {
    let paths = &[store.tree.job(name).into()];
    let read =
        |connection: Connection| async move { connection.latest(paths).await.pop().transpose() };
    Ok(record(store.ask(read).await?.flatten().as_ref(), None))
}

pub(super) async fn names(
    store: &ZooKeeperStore,
    after: Option<&LockName>,
    limit: usize,
) -> Result<Vec<LockName>> {
    let list = |connection: Connection| async move {
        match connection.nodes(&store.tree.jobs()).await {
            Err(ZkError::Call(Driver::NoNode)) => Ok(Vec::new()),
            nodes => nodes,
        }
    };
    let mut names: Vec<_> =
        store.ask(list).await?.iter().filter_map(|node| decode_name(node)).collect();
    names.sort_unstable();
    Ok(names.into_iter().filter(|name| Some(name) > after).take(limit).collect())
}

pub(super) async fn change(
    store: &ZooKeeperStore,
    name: &LockName,
    change: &JobChange,
) -> Result<Option<JobChanged>> {
    let (tree, jobs, path) = (&*store.tree, &store.tree.jobs(), &store.tree.job(name));
    let read = |connection: Connection| async move {
        let found = connection.touch_and_read(jobs, path).await?;
        if found.is_none() {
            connection.create(tree, jobs, &[]).await?;
        }
        Ok(found)
    };
    let Some((touched, seen)) = store.ask(read).await? else { return Ok(None) };
    let (write, changed) = change.apply(name, &record(seen.as_ref(), Some(touched)))?;
    let Some(write) = write else { return Ok(Some(changed)) };
    let (seen, text) = (&seen, write.text.as_bytes());
    let swap = |connection: Connection| async move {
        match seen {
            None => connection.create_new(tree, path, text).await,
            Some((_, stat)) if text.is_empty() => connection.remove_if(path, stat).await,
            Some((_, stat)) => connection.replace(path, text, stat).await,
        }
    };
    Ok(store.change(swap).await?.then_some(changed))
}
