//! The judge: four verdicts on a history.
//!
//! [The crate page](crate#the-verdicts) states the rules.

mod belief;
mod grant;
mod intervals;
mod locks;
mod order;
mod passes;
mod progress;
mod resource;
mod search;
mod service;
mod shares;
mod verdict;

use crate::history::{History, Transcript};
use belief::Beliefs;
use locks::Locks;
pub use verdict::{
    Finding, Judgement, Lapse, Progress, ProgressRule, Rule, Ruling, Span, Verdict, Verdicts,
};

/// How many steps the search for one lock or resource may take, unless the caller says otherwise.
pub const LIMIT: u64 = 10_000_000;

/// Judges safety, as [`judge`] does but also for each task that was passed a lease, and progress.
#[must_use]
pub fn judge_all(transcript: &Transcript, limit: u64) -> Verdicts {
    let mut safety = judge(&transcript.history, limit);
    passes::judge(&transcript.history, &transcript.passes, &mut safety);
    Verdicts { safety, progress: progress::judge(transcript) }
}

/// Judges the safety of a history. A search that takes more than `limit` steps leaves its verdict "not decided".
#[must_use]
pub fn judge(history: &History, limit: u64) -> Judgement {
    let (locks, beliefs) = (Locks::of(history), Beliefs::of(history));
    let (mut service, mut belief) = (Verdict::default(), Verdict::default());
    for lock in locks.each() {
        service.add(service::judge(&lock, limit));
        belief.add(beliefs.judge(&lock));
    }
    Judgement { service, belief, resource: resource::judge(history, limit) }
}

/// The leases that the answers show, by time.
#[must_use]
pub fn leases(history: &History) -> Vec<Span> {
    let locks = Locks::of(history);
    by_time(locks.each().flat_map(|lock| grant::spans(&lock)).collect())
}

/// The times in which clients were sure, by time.
#[must_use]
pub fn beliefs(history: &History) -> Vec<Span> {
    let (locks, beliefs) = (Locks::of(history), Beliefs::of(history));
    by_time(locks.each().flat_map(|lock| beliefs.spans(&lock)).collect())
}

fn by_time(mut spans: Vec<Span>) -> Vec<Span> {
    spans.sort_by_key(|span| span.at_ns);
    spans
}
