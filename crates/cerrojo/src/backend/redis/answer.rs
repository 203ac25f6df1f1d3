//! The answers of the scripts, as values.

use std::time::Duration;

use redis::Value;

use super::{
    error::{CallError, RedisError},
    format::{LockState, read_details, shown},
};
use crate::{Share, WaiterInfo};

/// The answer of `acquire.lua`.
#[derive(Debug)]
pub(crate) enum Answer {
    Granted(Stamp),
    /// The owner held the lock already, with this share.
    Found(Stamp, Share),
    Refused(Denial),
    /// The name has this other number of permits.
    OtherTotal(u32),
}

/// Identifies the state of a lease. In ms by the server's clock; 0 if unknown.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Stamp {
    /// The start of the grant.
    pub(crate) since: u64,
    /// Each renewal raises it, from any process.
    pub(crate) ends: u64,
}

impl Stamp {
    /// Computes the end from the TTL, if the server reported only the start.
    pub(crate) fn with_ttl(self, ttl_ms: u64) -> Self {
        let ends = if self.ends == 0 && self.since > 0 {
            self.since.saturating_add(ttl_ms)
        } else {
            self.ends
        };
        Self { ends, ..self }
    }
}

#[derive(Debug)]
pub(crate) struct Denial {
    /// When the waiter asks again, unless a notification comes first.
    pub(crate) ask_again_in: Duration,
    /// `None`: the lock is free, but others are first.
    pub(crate) seen: Option<LockState>,
}

pub(crate) fn is_grant(answer: &Value) -> bool {
    match answer {
        Value::Array(parts) => parts.first() == Some(&Value::Int(1)),
        other => since(other).is_some(),
    }
}

/// The short form of a grant: its start in ms since 1970.
fn since(answer: &Value) -> Option<u64> {
    match answer {
        Value::Int(since @ 2..) => u64::try_from(*since).ok(),
        _ => None,
    }
}

pub(crate) fn of_acquire(answer: Value) -> Result<Answer, RedisError> {
    if let Some(since) = since(&answer) {
        return Ok(Answer::Granted(Stamp { since, ends: 0 }));
    }
    if let Value::Array(parts) = &answer
        && let [Value::Int(1), stamp @ ..] = parts.as_slice()
    {
        let (share, number) = (stamp.get(2), |at| stamp.get(at).map_or(0, number));
        let stamp = Stamp { since: number(0), ends: number(1) };
        return share
            .map_or(Ok(Answer::Granted(stamp)), |it| Ok(Answer::Found(stamp, share_of(it)?)));
    }
    if let Some([Value::Int(2), total]) = answer.as_sequence() {
        return Ok(Answer::OtherTotal(u32::try_from(number(total)).unwrap_or(u32::MAX)));
    }
    let [_, Value::Int(again), Value::Int(pttl), held, Value::Int(at)] = array(answer)? else {
        return Err(wrong(&[]));
    };
    let seen = bytes(held)?.map(|value| LockState { pttl, value, at: positive(at) });
    Ok(Answer::Refused(Denial { ask_again_in: Duration::from_millis(positive(again)), seen }))
}

/// The answer of `release.lua`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Released {
    Done,
    NotHeld,
    /// It was renewed since, and ends then.
    Ends(u64),
}

pub(crate) fn of_release(answer: &Value) -> Result<Released, RedisError> {
    match answer {
        Value::Int(0) => Ok(Released::NotHeld),
        Value::Int(1) => Ok(Released::Done),
        Value::Int(ends) => Ok(Released::Ends(positive(*ends))),
        other => Err(wrong(std::slice::from_ref(other))),
    }
}

/// The answer of `renew.lua` or `renew_share.lua`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Renewed {
    /// The lease ends then, and has this share.
    Until(u64, Share),
    NotHeld,
    /// Nothing was done: `renew_share.lua` must be asked.
    IsShared,
}

pub(crate) fn of_renew(answer: &Value) -> Result<Renewed, RedisError> {
    match (answer, answer.as_sequence()) {
        (Value::Int(0), _) => Ok(Renewed::NotHeld),
        (Value::Int(-1), _) => Ok(Renewed::IsShared),
        (Value::Int(ends @ 1..), _) => Ok(Renewed::Until(positive(*ends), Share::Exclusive)),
        (_, Some([_, _, ends, share])) => Ok(Renewed::Until(number(ends), share_of(share)?)),
        (other, _) => Err(wrong(std::slice::from_ref(other))),
    }
}

/// The answer of `downgrade.lua`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Downgraded {
    Done,
    NotHeld,
    HasPermits,
}

pub(crate) fn of_downgrade(answer: &Value) -> Result<Downgraded, RedisError> {
    match answer {
        Value::Int(0) => Ok(Downgraded::NotHeld),
        Value::Int(1) => Ok(Downgraded::Done),
        Value::Int(2) => Ok(Downgraded::HasPermits),
        other => Err(wrong(std::slice::from_ref(other))),
    }
}

/// What `break.lua` answers for one holder.
#[derive(Debug)]
pub(super) enum Taken {
    Done,
    NotHeld,
    /// Nothing was done: the lease is like this now.
    Changed(LockState),
}

pub(super) fn of_break(answer: Value) -> Result<Vec<Taken>, RedisError> {
    let read = |one| match one {
        Value::Int(0) => Ok(Taken::NotHeld),
        Value::Int(1) => Ok(Taken::Done),
        other => state(other).map(Taken::Changed),
    };
    list(answer)?.into_iter().map(read).collect()
}

/// The answer of `holder.lua`.
pub(crate) fn of_holders(answer: Value) -> Result<Vec<LockState>, RedisError> {
    list(answer)?.into_iter().map(state).collect()
}

fn state(answer: Value) -> Result<LockState, RedisError> {
    match array(answer)? {
        [Value::Int(pttl), Value::BulkString(value), Value::Int(at)] => {
            Ok(LockState { pttl, value, at: positive(at) })
        }
        _ => Err(wrong(&[])),
    }
}

/// The answer of `remove_waiter.lua` or `details.lua`: whether it was done.
pub(crate) fn of_change(answer: &Value) -> Result<bool, RedisError> {
    match answer {
        Value::Int(done @ (0 | 1)) => Ok(*done == 1),
        other => Err(wrong(std::slice::from_ref(other))),
    }
}

/// The answer of `waiters.lua`.
pub(crate) fn of_waiters(answer: Value) -> Result<Vec<WaiterInfo>, RedisError> {
    let read = |waiter: &Value| match waiter.as_sequence() {
        Some([Value::BulkString(owner), Value::BulkString(details), Value::Int(waited_ms)]) => {
            let (share, (identity, _)) = read_details(&String::from_utf8_lossy(details));
            let waited_for = u64::try_from(*waited_ms).ok().map(Duration::from_millis);
            Ok(WaiterInfo { id: shown(owner), identity, share, waited_for })
        }
        _ => Err(wrong(&[])),
    };
    list(answer)?.iter().map(read).collect()
}

fn share_of(value: &Value) -> Result<Share, RedisError> {
    let share = match value {
        Value::BulkString(text) => String::from_utf8_lossy(text).parse().ok(),
        _ => None,
    };
    share.ok_or_else(|| wrong(std::slice::from_ref(value)))
}

fn bytes(value: Value) -> Result<Option<Vec<u8>>, RedisError> {
    match value {
        Value::Nil => Ok(None),
        Value::BulkString(bytes) => Ok(Some(bytes)),
        other => Err(wrong(&[other])),
    }
}

/// 0 for any other value.
fn number(value: &Value) -> u64 {
    match value {
        Value::Int(number) => positive(*number),
        _ => 0,
    }
}

fn positive(number: i64) -> u64 {
    u64::try_from(number).unwrap_or(0)
}

fn wrong(parts: &[Value]) -> RedisError {
    CallError::Answer(format!("{parts:?}")).into()
}

fn list(answer: Value) -> Result<Vec<Value>, RedisError> {
    match answer {
        Value::Array(parts) => Ok(parts),
        other => Err(wrong(&[other])),
    }
}

fn array<const N: usize>(answer: Value) -> Result<[Value; N], RedisError> {
    list(answer)?.try_into().map_err(|parts: Vec<_>| wrong(&parts))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn held() -> Value {
        Value::BulkString(b"owner".to_vec())
    }

    #[test]
    fn grants_and_refusals_are_told_apart() {
        let granted = |parts: &[i64]| {
            of_acquire(Value::Array(parts.iter().copied().map(Value::Int).collect()))
        };
        let all = Stamp { since: 40, ends: 70 };
        assert!(matches!(granted(&[1, 40, 70]), Ok(Answer::Granted(stamp)) if stamp == all));
        assert!(
            matches!(granted(&[1, 40]), Ok(Answer::Granted(stamp)) if stamp.with_ttl(30) == all)
        );
        assert!(
            matches!(of_acquire(Value::Int(40)), Ok(Answer::Granted(stamp)) if stamp.with_ttl(30) == all)
        );
        assert!(is_grant(&Value::Int(40)) && !is_grant(&Value::Int(0)));
        let none = Stamp::default();
        assert!(matches!(granted(&[1]), Ok(Answer::Granted(stamp)) if stamp == none));
        let parts = vec![Value::Int(0), Value::Int(7), Value::Int(9), held(), Value::Int(5)];
        let Ok(Answer::Refused(refusal)) = of_acquire(Value::Array(parts)) else { panic!() };
        assert_eq!(refusal.ask_again_in, Duration::from_millis(7));
        assert_eq!(refusal.seen.unwrap().value, b"owner");
    }

    #[test]
    fn an_unexpected_answer_is_an_unknown_outcome() {
        let odd = [Value::Nil, Value::Okay, Value::Int(1), Value::Array(vec![]), held()];
        for value in odd {
            assert!(of_acquire(value.clone()).is_err(), "{value:?}");
        }
        assert!(of_holders(Value::Int(3)).is_err());
        assert!(of_release(&Value::Nil).is_err());
        assert!(of_renew(&Value::Okay).is_err());
    }
}
