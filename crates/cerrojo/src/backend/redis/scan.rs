//! Walking through all keys of a server, or of each master of a cluster.

use std::{collections::BTreeSet, sync::Arc};

use redis::{Cmd, FromRedisValue};

use super::{
    cluster::masters,
    error::{CallError, RedisError},
    link::{Link, Numbered},
};
use crate::{HolderInfo, LockName, spi::Inspect};

/// How many keys the server looks at in one step.
const STEP: u32 = 1_000;

/// The keys that match `pattern`, in no order; those that come or go meanwhile may be missing or there.
pub(crate) async fn keys(link: &Arc<Link>, pattern: &str) -> Result<Vec<String>, RedisError> {
    if !link.is_cluster() {
        let mut on = link.connection_within(link.limit()).await?;
        return keys_on(link, &mut on, pattern).await;
    }
    let mut command = redis::cmd("CLUSTER");
    let masters = masters(&link.ask(command.arg("SLOTS")).await?, "");
    let mut keys = Vec::new();
    for master in masters {
        let named = |error: RedisError| error.elsewhere("the cluster's master", &master);
        let mut on = link.connection_to(&master).await.map_err(named)?;
        keys.extend(keys_on(link, &mut on, pattern).await.map_err(named)?);
    }
    Ok(keys)
}

/// Those of one server.
async fn keys_on(link: &Link, on: &mut Numbered, pattern: &str) -> Result<Vec<String>, RedisError> {
    let (mut keys, mut cursor) = (Vec::new(), 0);
    loop {
        let answer = link.ask_on(on, link.limit(), &step(cursor, pattern)).await?;
        let (next, found): (u64, Vec<Vec<u8>>) =
            FromRedisValue::from_redis_value(answer).map_err(odd)?;
        // The key of a lock is always UTF-8.
        keys.extend(found.into_iter().filter_map(|key| String::from_utf8(key).ok()));
        cursor = next;
        if cursor == 0 {
            return Ok(keys);
        }
    }
}

fn odd(error: impl std::fmt::Display) -> RedisError {
    CallError::Answer(error.to_string()).into()
}

fn step(cursor: u64, pattern: &str) -> Cmd {
    let mut scan = redis::cmd("SCAN");
    scan.arg(cursor).arg("MATCH").arg(pattern).arg("COUNT").arg(STEP).arg("TYPE").arg("string");
    scan
}

/// The holders of up to `limit` of these locks, from the first name after `after`.
pub(crate) async fn holders(
    store: &impl Inspect,
    names: BTreeSet<LockName>,
    after: Option<&LockName>,
    limit: usize,
) -> crate::Result<Vec<HolderInfo>> {
    let mut holders = Vec::new();
    for name in names.iter().filter(|name| after.is_none_or(|after| *name > after)) {
        if holders.len() >= limit {
            break;
        }
        holders.extend(store.holder(name).await?);
    }
    Ok(holders)
}
