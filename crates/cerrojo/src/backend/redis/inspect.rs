//! The steps of listing and breaking locks that Redis and Redlock share.
//!
//! A listing scans all keys of a server, or of each master of a cluster. A break takes two round trips: it reads the holders, and
//! then breaks only those grants. A single script would hit whoever holds the lock when it arrives.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use redis::{Cmd, FromRedisValue};

use super::{
    answer::{self, Taken},
    cluster::masters,
    error::{CallError, RedisError},
    format::{Format, LockState, Pattern},
    link::{Link, Numbered},
    script::{self, Script},
};
use crate::{Break, HolderInfo, LockName, spi::Inspect};

/// How many keys the server looks at in one step.
const STEP: u32 = 1_000;

/// The keys that match `pattern`, in no order; those that come or go meanwhile may be missing or there.
pub(crate) async fn keys(link: &Arc<Link>, pattern: &Pattern) -> Result<Vec<String>, RedisError> {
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

/// The keys of one server that match `pattern`.
async fn keys_on(
    link: &Link,
    on: &mut Numbered,
    pattern: &Pattern,
) -> Result<Vec<String>, RedisError> {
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

pub(crate) fn odd(error: impl std::fmt::Display) -> RedisError {
    CallError::Answer(error.to_string()).into()
}

fn step(cursor: u64, pattern: &Pattern) -> Cmd {
    let mut scan = redis::cmd("SCAN");
    scan.arg(cursor)
        .arg("MATCH")
        .arg(&pattern.glob)
        .arg("COUNT")
        .arg(STEP)
        .arg("TYPE")
        .arg(pattern.of_type);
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

/// How often a release or break is tried, without a pause, while the lease keeps being renewed.
pub(crate) const TRIES: u32 = 16;

/// The calls of a break, for one server or several.
#[derive(Debug)]
pub(crate) struct Breaking {
    /// A call of [`script::HOLDER`] for all holders.
    read_holders: Cmd,
    /// The store's script with `break.lua`.
    script: &'static Script,
    /// A call of it, still without the states that were read.
    take: Cmd,
    owner_len: usize,
}

impl Breaking {
    pub(crate) fn new(
        read_holders: Cmd,
        (script, mut take): (&'static Script, Cmd),
        format: Format,
        when: Break,
    ) -> Self {
        let owner_len = format.owner_len();
        take.arg(owner_len).arg(if when == Break::Now { "now" } else { "at expiry" });
        Self { read_holders, script, take, owner_len }
    }

    /// Returns the broken grants, the earliest first: those that `is_meant` accepts and that were not released meanwhile.
    pub(crate) async fn of(
        &self,
        link: &Arc<Link>,
        limit: Duration,
        is_meant: &(dyn Fn(&LockState) -> bool + Sync),
    ) -> Result<Vec<LockState>, RedisError> {
        let answer = link.run_within(limit, &script::HOLDER, &self.read_holders).await?;
        let seen = answer::of_holders(answer)?.into_iter().filter(is_meant);
        let mut open: Vec<_> = seen.enumerate().collect();
        let mut broken = vec![None; open.len()];
        for _ in 0..TRIES {
            if open.is_empty() {
                break;
            }
            let answer = link.run_within(limit, self.script, &self.call_for(&open)).await?;
            let answers = std::mem::take(&mut open).into_iter().zip(answer::of_break(answer)?);
            for ((rank, meant), taken) in answers {
                match (taken, broken.get_mut(rank)) {
                    (Taken::Done, Some(place)) => *place = Some(meant),
                    (Taken::Changed(now), _) if now.is_grant_of(&meant, self.owner_len) => {
                        open.push((rank, now));
                    }
                    _ => {}
                }
            }
        }
        match open.is_empty() {
            true => Ok(broken.into_iter().flatten().collect()),
            false => Err(RedisError::KeptChanging(TRIES)),
        }
    }

    fn call_for(&self, seen: &[(usize, LockState)]) -> Cmd {
        let mut take = self.take.clone();
        for (_, meant) in seen {
            take.arg(&meant.value).arg(meant.ends());
        }
        take
    }
}
