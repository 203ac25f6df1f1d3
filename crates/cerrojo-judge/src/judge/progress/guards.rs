//! The times in which a client's tasks may have waited behind its own guard, without asking the store.

use super::{
    intervals::{Interval, Intervals},
    troubles::{Troubles, nanos},
};
use crate::{
    history::Op,
    judge::{Span, clients::is_part_of, locks::Lock},
};

/// The exclusive guards of one lock. A guard outlasts its lease until it hears of a break or a loss.
#[derive(Debug)]
pub(super) struct Guards<'a> {
    /// When each client was sure of the lock.
    sure: Intervals<String>,
    /// When each client sent an acquire.
    asked: Intervals<&'a str>,
}

impl<'a> Guards<'a> {
    pub(super) fn of(lock: &Lock<'a>, beliefs: Vec<Span>) -> Self {
        let sure = beliefs.into_iter().filter(|it| it.share.is_exclusive());
        let asked = lock.calls.iter().map(|call| &call.ask).filter(|ask| ask.op == Op::Acquire);
        Self {
            sure: sure.map(|it| ((it.at_ns, it.until_ns), it.client)).collect(),
            asked: asked.map(|ask| ((ask.at_ns, ask.at_ns), ask.client.as_str())).collect(),
        }
    }

    /// Whether the caller's deadline may have passed behind such a guard. A caller that asks the store is past it.
    pub(super) fn may_refuse(
        &self,
        client: &str,
        during: Interval,
        troubles: &Troubles<'_>,
    ) -> bool {
        // After its deadline, the caller reads who holds the lock.
        let limit_ns = nanos(troubles.bounds.call_limit_ms);
        let read_ns = troubles.cost(client, during, limit_ns).saturating_add(limit_ns / 2);
        let deadline = (during.1.saturating_sub(read_ns).max(during.0), during.1);
        self.sure.meeting(deadline).any(|(_, part)| is_part_of(part, client))
            && !self.asked.meeting(during).any(|(_, part)| is_part_of(part, client))
    }
}
