//! Asking all nodes at once, and answering as soon as the majority has.

use std::{future::Future, pin::Pin, sync::Arc, time::Duration};

use futures_util::{FutureExt, StreamExt, stream::FuturesUnordered};
use tokio_util::sync::CancellationToken;

use super::{
    node::{Reason, Vote},
    summary::{Failure, Status, Summary},
};
use crate::{
    ErrorKind, Share,
    backend::redis::{error::RedisError, format::LockState},
    clock::{self, Instant},
    net::error::StoreError,
    runtime::process::spawn_confined,
};

/// The number of nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Nodes(pub(super) usize);

impl Nodes {
    pub(super) fn quorum(self) -> usize {
        self.0 / 2 + 1
    }

    /// The first answer about an owner that holds the lock on a majority.
    pub(super) fn majority(self, seen: &[LockState], owner_len: usize) -> Option<&LockState> {
        let count = |owner| seen.iter().filter(|other| other.owner(owner_len) == owner).count();
        seen.iter().find(|one| count(one.owner(owner_len)) >= self.quorum())
    }
}

/// Pending calls. Each answer comes with its node's number.
pub(super) type NodeCalls<T> = FuturesUnordered<Pin<Box<dyn Future<Output = (usize, T)> + Send>>>;

/// Reads answers until `is_decided` returns true. The other calls stay in `asked`.
pub(super) async fn until_decided<T>(
    asked: &mut NodeCalls<T>,
    mut is_decided: impl FnMut(usize, T) -> bool,
) {
    while let Some((number, answer)) = asked.next().await {
        if is_decided(number, answer) {
            return;
        }
    }
}

/// How much longer than for a majority a call waits that would like to hear all nodes.
pub(super) const STRAGGLER_WAIT: Duration = Duration::from_millis(100);

/// As [`until_decided`], then reads further answers for `wait_max`.
pub(super) async fn until_decided_and_longer<T>(
    asked: &mut NodeCalls<T>,
    wait_max: Duration,
    mut is_decided: impl FnMut(usize, T) -> bool,
) {
    until_decided(asked, &mut is_decided).await;
    let others = until_decided(asked, |number, answer| {
        is_decided(number, answer);
        false
    });
    let _ = clock::within(wait_max, others).await;
}

/// Finishes the remaining calls in a task, so that a dead connection is detected. The token is cancelled when all have
/// ended. `None`: they have already.
pub(super) fn finish_in_background<T: Send + 'static>(
    mut asked: NodeCalls<T>,
) -> Option<CancellationToken> {
    // Answers that are there need no task.
    while let Some(answer) = asked.next().now_or_never() {
        answer?;
    }
    let finished = CancellationToken::new();
    let ends = finished.clone().drop_guard();
    spawn_confined(async move {
        while asked.next().await.is_some() {}
        drop((asked, ends));
    });
    Some(finished)
}

/// The nodes that had not voted when a round was decided. A release may overtake a request that still waits for a
/// connection or a script.
#[derive(Clone, Debug, Default)]
pub(super) struct Late {
    voted: Arc<[usize]>,
    finished: Option<CancellationToken>,
}

impl Late {
    pub(super) fn of<T: Send + 'static>(voted: &[usize], asked: NodeCalls<T>) -> Self {
        Self { voted: voted.into(), finished: finish_in_background(asked) }
    }

    pub(super) fn has_voted(&self, number: usize) -> bool {
        self.voted.contains(&number)
    }

    /// Ready when this round can send nothing more to the node. `None`: that is so already.
    pub(super) fn until_over(
        &self,
        number: usize,
    ) -> Option<impl Future<Output = ()> + Send + use<>> {
        let finished = self.finished.as_ref().filter(|finished| !finished.is_cancelled())?;
        (!self.has_voted(number)).then(|| finished.clone().cancelled_owned())
    }
}

/// The answers to a yes-or-no question.
#[derive(Debug)]
pub(super) struct YesOrNo {
    nodes: Nodes,
    pub(super) yes: usize,
    /// The numbers of the nodes that said no.
    pub(super) no: Vec<usize>,
    pub(super) failures: Vec<RedisError>,
}

impl YesOrNo {
    pub(super) fn new(nodes: Nodes) -> Self {
        Self { nodes, yes: 0, no: Vec::new(), failures: Vec::new() }
    }

    /// Counts an answer. True: the result is decided.
    pub(super) fn count(&mut self, number: usize, answer: Result<bool, RedisError>) -> bool {
        match answer {
            Ok(true) => self.yes += 1,
            Ok(false) => self.no.push(number),
            Err(error) => self.failures.push(error),
        }
        self.answer().is_some()
    }

    /// True with a majority for yes; false once that is impossible.
    pub(super) fn answer(&self) -> Option<bool> {
        let quorum = self.nodes.quorum();
        match (self.yes >= quorum, self.no.len() > self.nodes.0 - quorum) {
            (true, _) => Some(true),
            (false, true) => Some(false),
            (false, false) => None,
        }
    }
}

/// The votes on one acquisition.
#[derive(Debug)]
pub(super) struct Tally {
    nodes: Nodes,
    /// The numbers of the nodes that voted.
    pub(super) voted: Vec<usize>,
    /// The numbers of the nodes that certainly did not store the lease.
    untouched: Vec<usize>,
    pub(super) acquired: usize,
    /// The shares that the owner had already, on some of those nodes.
    found: Vec<Share>,
    /// The answers of the nodes where another owner has the lock.
    pub(super) conflicts: Vec<LockState>,
    /// When the first place of a writer before this reader ends, unless that writer asks again.
    pub(super) place_ends_in: Duration,
    failures: Vec<Failure>,
}

impl Tally {
    pub(super) fn new(nodes: Nodes) -> Self {
        Self {
            nodes,
            voted: Vec::new(),
            untouched: Vec::new(),
            acquired: 0,
            found: Vec::new(),
            conflicts: Vec::new(),
            place_ends_in: Duration::MAX,
            failures: Vec::new(),
        }
    }

    /// Counts a vote. True: the round is decided.
    pub(super) fn count(&mut self, number: usize, endpoint: &str, vote: Vote) -> bool {
        if !may_be_stored(&vote) {
            self.untouched.push(number);
        }
        match vote {
            Vote::Acquired => self.acquired += 1,
            Vote::Found(share) => {
                self.acquired += 1;
                self.found.push(share);
            }
            Vote::Conflicted(seen) => self.conflicts.push(seen),
            Vote::BehindWriter(seen, place_ends_in) => {
                self.conflicts.push(seen);
                self.place_ends_in = self.place_ends_in.min(place_ends_in);
            }
            Vote::Failed(reason) => {
                self.failures.push(failure(endpoint, &reason));
                return self.is_decided();
            }
        }
        self.voted.push(number);
        self.is_decided()
    }

    fn is_decided(&self) -> bool {
        let quorum = self.nodes.quorum();
        let pending = self.nodes.0 - self.acquired - self.conflicts.len() - self.failures.len();
        // A refusal waits for enough answers to know the holder and its TTL.
        self.has_quorum() || self.acquired + pending < quorum && self.conflicts.len() >= quorum
    }

    /// Whether a majority has voted, but for nobody.
    pub(super) fn is_split(&self, owner_len: usize) -> bool {
        let has_voted = self.acquired + self.conflicts.len() >= self.nodes.quorum();
        // A free lock that a waiting writer is about to take has no value.
        let is_behind_writer = self.conflicts.iter().any(|conflict| conflict.value.is_empty());
        has_voted && !self.has_quorum() && self.holder(owner_len).is_none() && !is_behind_writer
    }

    pub(super) fn has_quorum(&self) -> bool {
        self.acquired >= self.nodes.quorum()
    }

    /// The numbers of the nodes that may have stored the lease.
    pub(super) fn touched(&self) -> Vec<usize> {
        (0..self.nodes.0).filter(|number| !self.untouched.contains(number)).collect()
    }

    /// In how many ms a majority is free, unless the holder renews. Our own votes count as free.
    pub(super) fn free_in_ms(&self) -> Option<u64> {
        let mut times: Vec<_> = vec![0; self.acquired];
        times.extend(
            self.conflicts.iter().map(|conflict| u64::try_from(conflict.pttl).unwrap_or(0)),
        );
        times.sort_unstable();
        times.get(self.nodes.quorum() - 1).copied()
    }

    /// The share of a grant. It is exclusive only if all its votes are.
    pub(super) fn share(&self, asked: Share) -> Share {
        match self.found.iter().find(|share| !share.is_exclusive()) {
            Some(share) => *share,
            None if self.found.len() == self.acquired => Share::Exclusive,
            None => asked,
        }
    }

    /// A node's answer about an owner with a majority, whose release is worth waiting for. Readers count as one: each node names
    /// only its earliest.
    pub(super) fn holder(&self, owner_len: usize) -> Option<&LockState> {
        let mut readers = self.conflicts.iter().filter(|it| !it.share(owner_len).is_exclusive());
        let majority = self.nodes.majority(&self.conflicts, owner_len);
        majority.or_else(|| readers.nth(self.nodes.quorum() - 1))
    }

    /// Whether a node failed that may be back at any time.
    pub(super) fn has_errors(&self) -> bool {
        self.failures.iter().any(|failure| failure.quarantined_until.is_none())
    }

    /// When enough nodes have left quarantine to make a majority, if that is what it lacks.
    pub(super) fn quorum_from(&self) -> Option<Instant> {
        let voting = self.acquired + self.conflicts.len();
        let lacking = self.nodes.quorum().checked_sub(voting + 1)?;
        let mut ends: Vec<_> =
            self.failures.iter().filter_map(|failure| failure.quarantined_until).collect();
        ends.sort_unstable();
        ends.get(lacking).copied()
    }

    pub(super) fn summary(self) -> Summary {
        let Self { nodes, acquired, conflicts, failures, .. } = self;
        let conflicted = conflicts.len();
        let status = match acquired + conflicted >= nodes.quorum() {
            _ if acquired >= nodes.quorum() => Status::Expired,
            true => Status::Conflicted,
            false => Status::NoQuorum,
        };
        Summary { status, acquired, conflicted, failures }
    }
}

fn may_be_stored(vote: &Vote) -> bool {
    match vote {
        Vote::Acquired | Vote::Found(_) => true,
        Vote::Failed(Reason::Error(error)) => error.kind() == ErrorKind::Indeterminate,
        Vote::Failed(Reason::QuarantinedUntil(_))
        | Vote::Conflicted(_)
        | Vote::BehindWriter(..) => false,
    }
}

fn failure(endpoint: &str, reason: &Reason) -> Failure {
    let (why, quarantined_until) = match reason {
        Reason::Error(error) => (error.message(endpoint), None),
        Reason::QuarantinedUntil(until) => {
            let rest = until.remaining().as_secs_f64();
            (
                format!(
                    "no vote for another {rest:.1} s (restart_grace): the node may have been restarted"
                ),
                Some(*until),
            )
        }
    };
    Failure { node: endpoint.to_owned(), why, quarantined_until }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::net::error::CallError;

    fn conflict(owner: &str, pttl: i64) -> Vote {
        Vote::Conflicted(LockState { pttl, value: owner.into(), at: 0 })
    }

    fn failed() -> Vote {
        Vote::Failed(Reason::Error(CallError::NoAnswer(Duration::ZERO).into()))
    }

    fn tally(nodes: usize, votes: impl IntoIterator<Item = Vote>) -> (Tally, usize) {
        let (mut tally, mut finished) = (Tally::new(Nodes(nodes)), 0);
        for vote in votes {
            finished += 1;
            if tally.count(finished, "n", vote) {
                break;
            }
        }
        (tally, finished)
    }

    // Proves: one-holder
    #[test]
    fn a_majority_is_more_than_half() {
        let quorums: Vec<_> = (1..=6).map(|n| Nodes(n).quorum()).collect();
        assert_eq!(quorums, [1, 2, 2, 3, 3, 4]);
    }

    // Proves: one-holder
    #[test]
    fn a_majority_is_not_kept_waiting() {
        let (tally, finished) =
            tally(5, [Vote::Acquired, failed(), Vote::Acquired, Vote::Acquired, failed()]);
        assert!(tally.has_quorum());
        assert_eq!(finished, 4);
    }

    // Proves: time-limits
    #[test]
    fn statuses_are_those_of_the_table() {
        use Status::{Conflicted, Expired, NoQuorum};
        let status = |nodes, votes: Vec<Vote>| tally(nodes, votes).0.summary().status;
        assert_eq!(status(3, vec![Vote::Acquired, Vote::Acquired]), Expired);
        assert_eq!(status(3, vec![Vote::Acquired, conflict("a", 1), failed()]), Conflicted);
        assert_eq!(status(3, vec![failed(), Vote::Acquired, failed()]), NoQuorum);
        assert_eq!(
            status(
                6,
                vec![Vote::Acquired, Vote::Acquired, Vote::Acquired, failed(), failed(), failed()]
            ),
            NoQuorum
        );
    }

    #[test]
    fn a_poll_is_over_when_the_majority_has_spoken() {
        let poll = |answers: &[Option<bool>]| {
            let mut poll = YesOrNo::new(Nodes(3));
            let late = || CallError::NoAnswer(Duration::ZERO).into();
            for (number, answer) in answers.iter().enumerate() {
                poll.count(number, answer.ok_or_else(late));
            }
            poll.answer()
        };
        assert_eq!(poll(&[Some(true), Some(true)]), Some(true));
        assert_eq!(poll(&[Some(false), None, Some(false)]), Some(false));
        assert_eq!(poll(&[Some(true), None, Some(false)]), None);
        assert_eq!(poll(&[Some(true)]), None);
    }

    #[test]
    fn the_holder_is_the_owner_with_a_majority() {
        let (held, _) = tally(3, [conflict("aa 1", 5), conflict("aa 2", 9)]);
        assert_eq!(held.holder(2).unwrap().pttl, 5);
        let (split, _) = tally(3, [conflict("aa", 5), conflict("bb", 9), Vote::Acquired]);
        assert!(split.holder(2).is_none());
    }

    #[test]
    fn readers_on_a_majority_hold_the_lock_whoever_is_the_earliest() {
        let (held, _) = tally(3, [conflict("aa 1 shared ", 5), conflict("bb 2 shared ", 9)]);
        assert!(held.holder(2).is_some());
        let (split, _) = tally(3, [conflict("aa 1 shared ", 5), conflict("bb", 9), Vote::Acquired]);
        assert!(split.holder(2).is_none());
    }

    #[test]
    fn a_grant_is_exclusive_only_if_all_its_votes_are() {
        use Share::{Exclusive, Shared};
        let share = |votes: [Vote; 2], asked| tally(3, votes).0.share(asked);
        assert_eq!(share([Vote::Acquired, Vote::Acquired], Shared), Shared);
        assert_eq!(share([Vote::Acquired, Vote::Found(Shared)], Exclusive), Shared);
        assert_eq!(share([Vote::Acquired, Vote::Found(Exclusive)], Shared), Shared);
        assert_eq!(share([Vote::Found(Exclusive), Vote::Found(Exclusive)], Shared), Exclusive);
    }

    #[test]
    fn a_majority_is_free_when_the_quorum_th_is() {
        assert_eq!(tally(3, [conflict("a", 50), conflict("a", 70)]).0.free_in_ms(), Some(70));
        assert_eq!(
            tally(3, [Vote::Acquired, conflict("a", 70), conflict("b", 90)]).0.free_in_ms(),
            Some(70)
        );
        assert_eq!(tally(3, [conflict("a", 70), failed(), failed()]).0.free_in_ms(), None);
    }

    #[test]
    fn it_is_known_when_quarantines_have_ended() {
        let at = |secs: u64| Instant::from_nanos(secs * 1_000_000_000);
        let out = |secs: u64| Vote::Failed(Reason::QuarantinedUntil(at(secs)));
        assert_eq!(tally(3, [out(9), out(5), out(7)]).0.quorum_from(), Some(at(7)));
        assert_eq!(tally(3, [Vote::Acquired, out(5), out(7)]).0.quorum_from(), Some(at(5)));
        assert_eq!(tally(3, [failed(), failed(), out(7)]).0.quorum_from(), None);
    }
}
