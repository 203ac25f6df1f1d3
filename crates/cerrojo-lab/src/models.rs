//! Small models whose every state is explored: Redlock, a lease with a fence, a lease that is passed, and a lock in one record.
//!
//! They model the algorithms, not Cerrojo's code. What they show holds within their stated bounds.

mod exploration;
mod fenced_lease;
mod passing;
mod record;
mod redlock;

pub use exploration::Exploration;
use exploration::{
    Expected::{Fails, Holds},
    explore,
};
use fenced_lease::Fence;
use passing::Passing;
use record::{Operator, Queue, Terms};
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
        explore("A lease that is passed from task to task", &Passing::Whole, Holds),
        explore("Passed tokens that the store has not reserved", &Passing::NoReservation, Fails),
        explore("A lease that is passed with its token", &Passing::SameToken, Fails),
        explore("Successors that are counted at the grant", &Passing::CountedAtGrant, Fails),
        explore("A lost lease that is passed", &Passing::PassesLostLease, Fails),
        explore("A passed lease whose owner id is given out", &Passing::OwnerGivenOut, Fails),
        explore("A swap that queues the next task at the back", &Passing::Swap, Holds),
        explore("A swap that keeps the place in the queue", &Passing::SwapKeepsPlace, Fails),
        explore("A lock in one record", &Terms::Whole, Holds),
        explore("A record whose clocks differ by more than the margin", &Terms::NoMargin, Fails),
        explore("A record, with validity from the answer", &Terms::ValidityFromAnswer, Fails),
        explore("A record, with renewals that start no new term", &Terms::RenewalKeepsTerm, Fails),
        explore(
            "A record, with renewals that drop a longer term",
            &Terms::RenewalDropsLongerTerm,
            Fails,
        ),
        explore(
            "A record, with releases without a condition",
            &Terms::ReleaseWithoutCondition,
            Fails,
        ),
        explore("A record that is deleted, pruned and broken", &Operator::Whole, Holds),
        explore(
            "A condition that passes on a missing record",
            &Operator::ConditionPassesOnMissing,
            Fails,
        ),
        explore("A grant that creates a missing record", &Operator::GrantCreates, Fails),
        explore("Tokens without a floor", &Operator::NoFloor, Fails),
        explore("Tokens from the floor alone", &Operator::OnlyFloor, Fails),
        explore("A prune without a condition", &Operator::PruneWithoutCondition, Fails),
        explore("A broken lease that is renewed", &Operator::BrokenLeaseRenews, Fails),
        explore("A broken lease that counts as free", &Operator::BrokenLeaseIsFree, Fails),
        explore("A break without a condition", &Operator::BreakWithoutCondition, Fails),
        explore("A break whose retry chooses again", &Operator::BreakChoosesAgain, Fails),
        explore("A break that names only the owner", &Operator::BreakByOwner, Fails),
        explore("A queue in a record, with two readers", &Queue::Whole, Holds),
        explore("A queue in a record, with two writers", &Queue::WholeWithTwoWriters, Holds),
        explore("A queue that calls only those who fit", &Queue::NoChallenge, Fails),
        explore("A queue without a rest between calls", &Queue::NoRest, Fails),
        explore("A second call that restarts the time", &Queue::SecondCallRestarts, Fails),
        explore("An eviction without a call", &Queue::EvictionWithoutCall, Fails),
        explore("A call that starts no new term", &Queue::CallKeepsTerm, Fails),
        explore("Readers that ignore waiters", &Queue::ReadersIgnoreWaiters, Fails),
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
    fn a_grant_that_creates_the_record_repeats_a_token() {
        let way = explore("", &Operator::GrantCreates, Fails).way.unwrap();
        let last = "A client now relies on token 1, after a grant of token 1.";
        assert_eq!(way.last().unwrap(), last, "{way:#?}");
    }

    #[test]
    fn without_a_challenge_a_dead_writer_keeps_readers_out() {
        let way = explore("", &Queue::NoChallenge, Fails).way.unwrap();
        let last = "The dead have kept out a live waiter for longer than their terms allow.";
        assert_eq!(way.last().unwrap(), last, "{way:#?}");
    }

    // Proves: passing
    #[test]
    fn each_rule_of_passing_is_needed_and_all_together_are_enough() {
        for rules in [Passing::Whole, Passing::Swap] {
            let exploration = explore("", &rules, Holds);
            assert!(exploration.is_expected, "{exploration:#?}");
        }
        let overtaken = "A task has overtaken the other process, which came first.";
        let two_holders = "Both processes now act as the holder.";
        for (rules, violation) in [
            (Passing::NoReservation, "A holder with token 2 follows one with token 2."),
            (Passing::SameToken, "A holder with token 1 follows one with token 1."),
            (Passing::CountedAtGrant, overtaken),
            (Passing::SwapKeepsPlace, overtaken),
            (Passing::PassesLostLease, two_holders),
            (Passing::OwnerGivenOut, two_holders),
        ] {
            let way = explore("", &rules, Fails).way.unwrap();
            assert_eq!(way.last().unwrap(), violation, "{way:#?}");
        }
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
