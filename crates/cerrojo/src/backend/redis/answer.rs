//! The answers of the scripts, as values.

use std::time::Duration;

use redis::Value;

use super::{
    error::RedisError,
    format::{LockState, shown},
};
use crate::{WaiterInfo, kit::note};

/// The answer of `acquire.lua`.
#[derive(Debug)]
pub(crate) enum Answer {
    Granted(Stamp),
    Refused(Denial),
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
        let number = |at| stamp.get(at).map_or(0, number);
        return Ok(Answer::Granted(Stamp { since: number(0), ends: number(1) }));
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

/// When the lease ends after `renew.lua`; `None`: it is not the owner's.
pub(crate) fn of_renew(answer: &Value) -> Result<Option<u64>, RedisError> {
    match answer {
        Value::Int(ends) => Ok(Some(positive(*ends)).filter(|ends| *ends > 0)),
        other => Err(wrong(std::slice::from_ref(other))),
    }
}

pub(crate) fn is_done(answer: &Value) -> bool {
    *answer == Value::Int(1)
}

/// Reads the answer of `holder.lua`, or of a `break.lua` that did nothing.
pub(crate) fn of_holder(answer: Value) -> Result<Option<LockState>, RedisError> {
    if answer == Value::Nil {
        return Ok(None);
    }
    let [Value::Int(pttl), held, Value::Int(at)] = array(answer)? else {
        return Err(wrong(&[]));
    };
    Ok(bytes(held)?.map(|value| LockState { pttl, value, at: positive(at) }))
}

/// The answer of `waiters.lua`.
pub(crate) fn of_waiters(answer: Value) -> Result<Vec<WaiterInfo>, RedisError> {
    let Value::Array(waiters) = answer else { return Err(wrong(&[answer])) };
    let read = |waiter: &Value| match waiter.as_sequence() {
        Some([Value::BulkString(owner), Value::BulkString(details)]) => {
            let identity = note::from_array(&String::from_utf8_lossy(details));
            Ok(WaiterInfo { id: shown(owner), identity, share: crate::Share::Exclusive })
        }
        _ => Err(wrong(&[])),
    };
    waiters.iter().map(read).collect()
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
    RedisError::Answer(format!("{parts:?}"))
}

fn array<const N: usize>(answer: Value) -> Result<[Value; N], RedisError> {
    let Value::Array(parts) = answer else { return Err(wrong(&[answer])) };
    parts.try_into().map_err(|parts: Vec<_>| wrong(&parts))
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
        assert!(of_holder(Value::Int(3)).is_err());
        assert!(of_release(&Value::Nil).is_err());
        assert!(of_renew(&Value::Okay).is_err());
    }
}
