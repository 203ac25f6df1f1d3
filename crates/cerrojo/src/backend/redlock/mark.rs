//! The mark in a node's data. It records since when the node has lost no data, and the restart graces of its clients.

use std::{collections::BTreeMap, time::Duration};

use redis::{Cmd, Value};

use super::script;
use crate::{
    backend::redis::{
        error::{CallError, RedisError},
        timing::millis,
    },
    clock::Instant,
};

/// How much longer than its own length a grace is recorded. A node in use is checked again before that.
const RECHECKED_WITHIN: Duration = Duration::from_secs(60);

/// The client's knowledge of the node.
#[derive(Debug)]
pub(super) struct MarkQuery<'a> {
    pub(super) incarnation: &'a str,
    pub(super) former: Option<&'a str>,
    pub(super) syncs: bool,
    /// For how long the node has kept everything if the mark does not tell.
    pub(super) kept_for: Duration,
    /// The last known check of the node, by its own clock.
    pub(super) seen: u64,
}

/// The content of the mark.
#[derive(Debug)]
pub(super) struct Mark {
    pub(super) kept_for: Duration,
    pub(super) seen: u64,
    /// For how long there has been a mark.
    pub(super) marked_for: Duration,
    graces: Vec<(u64, u64)>,
}

/// The restart graces of all recent clients. The longest applies, because leases may be that long.
#[derive(Debug)]
pub(super) struct Graces {
    own_ms: u64,
    /// Those of others, in ms, and until when they count.
    others: BTreeMap<u64, Instant>,
}

impl Graces {
    pub(super) fn new(own: Duration) -> Self {
        Self { own_ms: millis(own), others: BTreeMap::new() }
    }

    /// The end of a quarantine, given its end for each grace. Another client's grace counts only while its leases can
    /// last.
    pub(super) fn over_at(&self, after: impl Fn(Duration) -> Instant) -> Instant {
        let of = |(grace, ends): (&u64, &Instant)| after(Duration::from_millis(*grace)).min(*ends);
        self.others.iter().map(of).fold(after(Duration::from_millis(self.own_ms)), Instant::max)
    }

    /// Adds the graces from a mark.
    pub(super) fn learn(&mut self, report: &Mark) {
        let now = Instant::now();
        self.others.retain(|_, ends| *ends > now);
        for (grace, rest) in &report.graces {
            let ends = now + Duration::from_millis(*rest);
            let known = self.others.entry(*grace).or_insert(ends);
            *known = ends.max(*known);
        }
    }

    /// The graces to send, so that a node that has lost them learns them again.
    fn report(&self) -> impl Iterator<Item = (u64, u64)> {
        let own = Duration::from_millis(self.own_ms) + RECHECKED_WITHIN;
        let others = self.others.iter().map(|(grace, ends)| (*grace, millis(ends.remaining())));
        others.chain((self.own_ms > 0).then(|| (self.own_ms, millis(own))))
    }
}

impl MarkQuery<'_> {
    pub(super) fn call(&self, key: &str, graces: &Graces) -> Cmd {
        let mut call = script::MARK.call(&[key]);
        call.arg(self.incarnation)
            .arg(self.former.unwrap_or("-"))
            .arg(u8::from(self.syncs))
            .arg(millis(self.kept_for))
            .arg(self.seen);
        for (grace, rest) in graces.report() {
            call.arg(grace).arg(rest);
        }
        script::MARK.with_text(&call)
    }
}

pub(super) fn parse(answer: &Value) -> Result<Mark, RedisError> {
    let wrong = || CallError::Answer(format!("{answer:?}"));
    let numbers: Result<Vec<u64>, _> = redis::FromRedisValue::from_redis_value(answer.clone());
    match numbers.map_err(|_| wrong())?.as_slice() {
        [kept_for, seen, marked_for, graces @ ..] => Ok(Mark {
            kept_for: Duration::from_millis(*kept_for),
            seen: *seen,
            marked_for: Duration::from_millis(*marked_for),
            graces: graces.as_chunks().0.iter().map(|[grace, rest]| (*grace, *rest)).collect(),
        }),
        _ => Err(wrong().into()),
    }
}
