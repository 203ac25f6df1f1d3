//! Three small models whose every state is explored: Redlock, a lease with a fence, and a lock in a bucket.
//!
//! They model the algorithms, not Cerrojo's code. What they show holds within their stated bounds.

mod bucket;
mod exploration;
mod fenced_lease;
mod redlock;

use bucket::Bucket;
pub use exploration::Exploration;
use exploration::{
    Expected::{Fails, Holds},
    explore,
};
use fenced_lease::Fence;
use redlock::Redlock;

/// Explores each variant. The result is the same on every run.
#[must_use]
pub fn explore_all() -> Vec<Exploration> {
    vec![
        explore("Redlock, without pauses and clock jumps", &Redlock::Undisturbed, Holds),
        explore("Redlock, with a clock jump", &Redlock::ClockJumps, Fails),
        explore("Redlock, with a pause between check and write", &Redlock::PauseBeforeWrite, Fails),
        explore(
            "Redlock, with a pause while the replies come in",
            &Redlock::PauseBeforeReplies,
            Holds,
        ),
        explore(
            "Redlock that counts validity from the replies",
            &Redlock::ValidityFromReplies,
            Fails,
        ),
        explore("A lease with a fence", &Fence::Whole, Holds),
        explore("A lease without a fence", &Fence::Missing, Fails),
        explore("A lease with a fence that only writes raise", &Fence::RaisedByWrites, Fails),
        explore("A lock in a bucket", &Bucket::Whole, Holds),
        explore("A bucket whose clocks differ by more than the margin", &Bucket::NoMargin, Fails),
        explore("A bucket, with validity from the answer", &Bucket::ValidityFromAnswer, Fails),
        explore("A bucket, with renewals that start no new term", &Bucket::RenewalKeepsTerm, Fails),
        explore(
            "A bucket, with renewals that drop a longer term",
            &Bucket::RenewalDropsLongerTerm,
            Fails,
        ),
        explore(
            "A bucket, with releases without a condition",
            &Bucket::ReleaseWithoutCondition,
            Fails,
        ),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[ignore = "it explores all models: `cargo xtask long lab` runs it"]
    fn each_variant_shows_what_it_should() {
        for exploration in explore_all() {
            assert!(exploration.is_expected, "{exploration:#?}");
        }
    }

    #[test]
    fn another_result_is_not_expected() {
        assert!(!explore("", &Fence::Missing, Holds).is_expected);
        assert!(!explore("", &Fence::Whole, Fails).is_expected);
    }

    #[test]
    fn one_clock_jump_gives_two_holders() {
        let way = explore("", &Redlock::ClockJumps, Fails).way.unwrap();
        let expected = [
            "Client 1 asks all nodes for the lock.",
            "Node A grants the lock to client 1.",
            "Node B grants the lock to client 1.",
            "Client 1 reads a majority of grants, and holds the lock.",
            "Client 2 asks all nodes for the lock.",
            "Node C grants the lock to client 2.",
            "The clock of node A jumps ahead, and its lease ends.",
            "Node A grants the lock to client 2.",
            "Client 2 reads a majority of grants, and holds the lock.",
            "Both clients now act as the holder.",
        ];
        assert_eq!(way, expected);
    }

    #[test]
    fn a_fence_that_only_writes_raise_admits_two_writes_from_one_value() {
        let way = explore("", &Fence::RaisedByWrites, Fails).way.unwrap();
        let expected = [
            "Client 1 gets the lease, with token 1.",
            "Client 1 reads 0.",
            "The lease of client 1 ends.",
            "Client 2 gets the lease, with token 2.",
            "Client 2 reads 0.",
            "The write of client 1 arrives, and sets the counter to 1.",
            "The write of client 2 arrives, and sets the counter to 1.",
            "2 clients have added one, but the counter is 1: an update is lost.",
        ];
        assert_eq!(way, expected);
    }
}
