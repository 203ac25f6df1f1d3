//! Looks into a Redis server, for the store `redis` and for the nodes of `redlock`.

use std::time::Duration;

use cerrojo_testbed::{RedisServer, Reply};

use crate::{Outcome, millis, waiter::NAME};

/// How often the server has run this command.
pub fn calls(server: &RedisServer, command: &str) -> Outcome<u64> {
    let calls = server.info(&format!("cmdstat_{command}"))?;
    let calls = calls.split_once("calls=").and_then(|(_, rest)| rest.split_once(','));
    Ok(calls.ok_or("no count")?.0.parse()?)
}

/// How much longer the server keeps the lock; zero if it has no such key.
pub fn left(server: &RedisServer) -> Outcome<Duration> {
    match server.command(&["PTTL", &format!("cerrojo:{{{NAME}}}")])? {
        Reply::Integer(-2) => Ok(Duration::ZERO),
        Reply::Integer(left) => Ok(millis(left.try_into()?)),
        other => Err(format!("no number: {other}").into()),
    }
}
