//! Breaks a lock: reads the holder first, and then breaks that grant only.

use std::{sync::Arc, time::Duration};

use redis::Cmd;

use super::{answer, error::RedisError, format::Seen, link::Link, script};

/// How often a release or break is tried while the lease keeps being renewed.
pub(in crate::backend) const TRIES: u32 = 16;

/// The calls of a break, for one server or several.
#[derive(Debug)]
pub(in crate::backend) struct Breaking {
    /// A call of [`script::HOLDER`].
    pub(in crate::backend) look: Cmd,
    /// A call of [`script::BREAK`], still without the state that was read.
    pub(in crate::backend) take: Cmd,
    pub(in crate::backend) owner_len: usize,
}

impl Breaking {
    /// Returns the broken grant. `None`: the lock is free, was released meanwhile, or `is_meant` refuses its holder.
    pub(in crate::backend) async fn of(
        &self,
        link: &Arc<Link>,
        limit: Duration,
        is_meant: impl Fn(&Seen) -> bool,
    ) -> Result<Option<Seen>, RedisError> {
        let looked = link.run_within(limit, &script::HOLDER, &self.look).await?;
        let mut seen = answer::of_look(looked)?.filter(is_meant);
        for _ in 0..TRIES {
            let Some(meant) = seen else { return Ok(None) };
            let mut take = self.take.clone();
            take.arg(&meant.value).arg(meant.ends());
            let answer = link.run_within(limit, &script::BREAK, &take).await?;
            if answer::is_done(&answer) {
                return Ok(Some(meant));
            }
            seen = answer::of_look(answer)?.filter(|now| now.is_grant_of(&meant, self.owner_len));
        }
        Err(RedisError::Restless(TRIES))
    }
}
