//! Fencing tokens. They follow the wall clock, so that a restored store repeats none. Their order rests only on the counter and
//! the synced mark.
//!
//! All names share one counter, so free rows can be deleted at once. Each grant raises it by one, or to the microseconds since
//! 1970 if that is more. Tokens stay below the mark, and continue above it after a reboot.
//!
//! A lease that is passed on reserves the microseconds just before the clock, and only those that no grant has used. So passing never
//! takes the counter ahead of the clock, and makes at most a million tokens a second.

use rusqlite::params;

use super::{Tables, batch::Counter, record::signed};
use crate::{
    backend::local::error::{LocalError, Outcome},
    clock,
};

/// How far the mark is set ahead of the clock, in microseconds. After a power loss tokens run ahead of it by that much at most.
const RESERVE_MICROS: u64 = 60_000_000;
/// How many tokens the mark reserves at least, where they are ahead of the clock.
const RESERVE: i64 = 16_384;
/// When fewer are left, more are reserved. One batch of requests takes far fewer.
const RESERVE_LOW: i64 = 2_048;
/// Up to here numbers are exact in every language. A clock that is later is wrong until the year 2255, and is not followed.
const CLOCK_MAX: u64 = 1 << 53;

pub(super) fn are_low(left: i64) -> bool {
    left < RESERVE_LOW
}

/// The tokens of one grant.
#[derive(Clone, Copy, Debug)]
pub(super) struct Tokens {
    pub(super) first: i64,
    /// How many right after it are for the successors.
    pub(super) reserved: u8,
}

impl Tables {
    /// The tokens for the next grant. None is left when the clock has passed the mark: then the mark is moved up after the batch.
    pub(super) fn next_tokens(&mut self, successors: u8) -> Outcome<Option<Tokens>> {
        let Counter { next, mark, .. } = *self.counter()?;
        let last = next.max(signed(clock_micros()));
        let reserved = u8::try_from(last - next).unwrap_or(u8::MAX).min(successors);
        self.tokens_low |= are_low(mark.saturating_sub(last));
        let tokens = Tokens { first: last - i64::from(reserved), reserved };
        Ok((last <= mark && last < i64::MAX).then_some(tokens))
    }

    /// Raises the counter above these tokens. A step that is undone later only leaves a gap.
    pub(super) fn use_up(&mut self, tokens: Tokens) -> Outcome<()> {
        self.counter()?.next = tokens.first + i64::from(tokens.reserved) + 1;
        Ok(())
    }

    pub(super) fn take_tokens(&mut self, successors: u8) -> Outcome<Tokens> {
        let tokens = self.next_tokens(successors)?.ok_or(LocalError::NoTokens)?;
        self.use_up(tokens).map(|()| tokens)
    }

    fn counter(&mut self) -> Outcome<&mut Counter> {
        let counter = match self.counter {
            Some(counter) => counter,
            None => {
                let (next, mark) = self
                    .statement("SELECT next_token, grant_to FROM store")?
                    .query_row([], |row| Ok((row.get(0)?, row.get(1)?)))?;
                Counter { next, stored: next, mark }
            }
        };
        Ok(self.counter.insert(counter))
    }

    /// The last statement of a batch, so its grants and the counter are committed together.
    pub(super) fn write_counter(&mut self) -> Outcome<()> {
        match self.counter.take().filter(|counter| counter.next != counter.stored) {
            Some(counter) => self.execute("UPDATE store SET next_token = ?1", [counter.next]),
            None => Ok(()),
        }
    }

    /// Moves the mark up when the last batches have come near it. The caller has the write lock.
    ///
    /// In two commits. A mark that SQLite recovers after a kill may never have been synced, so the limit for grants
    /// rises only after the sync.
    pub(crate) fn reserve_if_low(&mut self) -> Outcome<()> {
        if !self.tokens_low {
            return Ok(());
        }
        let ahead = signed(clock_micros() + RESERVE_MICROS);
        let update = "UPDATE store SET reserved_to = max(next_token + ?1, ?2)";
        self.synced(|tables| tables.execute(update, params![RESERVE, ahead]))?;
        self.execute("UPDATE store SET grant_to = reserved_to", [])?;
        self.tokens_low = false;
        Ok(())
    }
}

fn clock_micros() -> u64 {
    Some(clock::wall_micros()).filter(|micros| *micros < CLOCK_MAX).unwrap_or_default()
}
