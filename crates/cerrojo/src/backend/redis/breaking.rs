//! Breaks a lock: reads the holders first, and then breaks those grants only.

use std::{sync::Arc, time::Duration};

use redis::Cmd;

use super::{
    answer::{self, Taken},
    error::RedisError,
    format::{Format, LockState},
    link::Link,
    script::{self, Script},
};
use crate::Break;

/// How often a release or break is tried while the lease keeps being renewed.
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
