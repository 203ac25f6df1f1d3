//! Breaks a lock: reads the holder first, and then breaks that grant only.

use std::{sync::Arc, time::Duration};

use redis::Cmd;

use super::{
    answer,
    error::RedisError,
    format::{Format, LockState},
    link::Link,
    script,
};
use crate::Break;

/// How often a release or break is tried while the lease keeps being renewed.
pub(crate) const TRIES: u32 = 16;

/// The calls of a break, for one server or several.
#[derive(Debug)]
pub(crate) struct Breaking {
    /// A call of [`script::HOLDER`].
    read_holder: Cmd,
    /// A call of [`script::BREAK`], still without the state that was read.
    take: Cmd,
    owner_len: usize,
}

impl Breaking {
    pub(crate) fn new(read_holder: Cmd, mut take: Cmd, format: Format, when: Break) -> Self {
        let owner_len = format.owner_len();
        take.arg(owner_len).arg(if when == Break::Now { "now" } else { "at expiry" });
        Self { read_holder, take, owner_len }
    }

    /// Returns the broken grant. `None`: the lock is free, was released meanwhile, or `is_meant` refuses its holder.
    pub(crate) async fn of(
        &self,
        link: &Arc<Link>,
        limit: Duration,
        is_meant: impl Fn(&LockState) -> bool,
    ) -> Result<Option<LockState>, RedisError> {
        let answer = link.run_within(limit, &script::HOLDER, &self.read_holder).await?;
        let mut seen = answer::of_holder(answer)?.filter(is_meant);
        for _ in 0..TRIES {
            let Some(meant) = seen else { return Ok(None) };
            let mut take = self.take.clone();
            take.arg(&meant.value).arg(meant.ends());
            let answer = link.run_within(limit, &script::BREAK, &take).await?;
            if answer::is_done(&answer) {
                return Ok(Some(meant));
            }
            seen = answer::of_holder(answer)?.filter(|now| now.is_grant_of(&meant, self.owner_len));
        }
        Err(RedisError::KeptChanging(TRIES))
    }
}
