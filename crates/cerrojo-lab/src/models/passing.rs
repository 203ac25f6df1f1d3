//! The tasks of one process pass a lease to each other, while another process wants the same lock.
//!
//! The model has no clock. A request or an answer may be late by any time, a series may stop at any pass, and a lease may end at any
//! moment after its holder has seen the end of its validity. An operator may break it before that.

use stateright::Property;

use super::exploration::{Question, Rules};

const TASKS: u8 = 4;

/// The rules by which a lease goes from task to task.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Passing {
    /// The grant reserves a token for each task that waited when the request was sent.
    Whole,
    /// The store reserves nothing. One step ends the lease, and puts the next task at the back of the store's queue.
    Swap,
    /// The next task takes the place of the one before, at the head of the store's queue.
    SwapKeepsPlace,
    /// Each task adds one to the token, but the store does not know.
    NoReservation,
    /// All tasks use the token of the grant.
    SameToken,
    /// The successors are those who wait when the lock is granted.
    CountedAtGrant,
    /// A lease is passed after its validity has ended.
    PassesLostLease,
    /// A task keeps the owner id after its turn, and may release by it.
    OwnerGivenOut,
}

#[derive(Clone, Debug, Default, PartialEq, Hash)]
pub(super) struct State {
    /// Tasks are numbered from 1 as they arrive.
    arrived: u8,
    /// The task that asks or holds, or else the last one that did.
    current: u8,
    phase: Phase,
    /// The last task that may get the present lease.
    last: u8,
    /// How many tasks had arrived when the other process joined the store's queue.
    other_came_after: Option<u8>,
    other: Other,
    queue: Vec<Who>,
    holder: Option<Who>,
    counter: u8,
    /// Each token that a holder has got, after the number of the store's grant under which it got it.
    tokens: Vec<(u8, u8)>,
    grants: u8,
    /// Whether a task before the current one has had the present lease.
    was_passed: bool,
    was_broken: bool,
    was_overtaken: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Hash)]
enum Phase {
    #[default]
    Idle,
    Sent,
    Queued,
    /// The store has granted the lock, and the task has not heard of it.
    Granted(Lease),
    Holding(Lease),
}

#[derive(Clone, Copy, Debug, PartialEq, Hash)]
struct Lease {
    grant: u8,
    token: u8,
    /// By the process's own clock.
    is_valid: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Hash)]
enum Other {
    #[default]
    Unserved,
    Holding,
    Done,
}

#[derive(Clone, Copy, Debug, PartialEq, Hash)]
enum Who {
    Tasks,
    Other,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Step {
    Arrive,
    Send,
    Join,
    OtherJoins,
    Grant,
    Hear,
    Pass,
    Swap,
    Release,
    OtherReleases,
    ValidityEnds,
    Expire,
    Break,
    ReleaseByOwnerId,
}

impl State {
    fn lease(&self) -> Option<Lease> {
        match self.phase {
            Phase::Granted(lease) | Phase::Holding(lease) => Some(lease),
            _ => None,
        }
    }

    fn is_sure(&self) -> bool {
        matches!(self.phase, Phase::Holding(Lease { is_valid: true, .. }))
    }

    fn hold(&mut self, lease: Lease) {
        self.phase = Phase::Holding(lease);
        self.tokens.push((lease.grant, lease.token));
        let came_later = self.other_came_after.is_some_and(|arrived| self.current > arrived);
        self.was_overtaken |= came_later && self.other == Other::Unserved;
    }

    fn free(&mut self, who: Who) {
        self.holder = self.holder.filter(|holder| *holder != who);
    }

    /// The next task's request is on its way.
    fn ask(&mut self) {
        (self.current, self.last) = (self.current + 1, self.arrived);
        (self.phase, self.was_passed) = (Phase::Sent, false);
    }
}

impl Passing {
    fn swaps(self) -> bool {
        matches!(self, Self::Swap | Self::SwapKeepsPlace)
    }

    fn allows(self, state: &State, step: Step) -> bool {
        let is_holding = matches!(state.phase, Phase::Holding(_));
        let (is_ours, lease) = (state.holder == Some(Who::Tasks), state.lease());
        match step {
            Step::Arrive => state.arrived < TASKS,
            Step::Send => state.phase == Phase::Idle && state.current < state.arrived,
            Step::Join => state.phase == Phase::Sent,
            Step::OtherJoins => state.other_came_after.is_none(),
            Step::Grant => state.holder.is_none() && !state.queue.is_empty(),
            Step::Hear => matches!(state.phase, Phase::Granted(_)),
            Step::Pass => {
                let may_pass = state.is_sure() || (is_holding && self == Self::PassesLostLease);
                !self.swaps() && may_pass && state.current < state.last
            }
            Step::Swap => self.swaps() && is_holding && state.current < state.arrived,
            Step::Release => is_holding,
            Step::OtherReleases => state.other == Other::Holding,
            Step::ValidityEnds => lease.is_some_and(|lease| lease.is_valid),
            Step::Expire => is_ours && lease.is_some_and(|lease| !lease.is_valid),
            Step::Break => is_ours && !state.was_broken,
            Step::ReleaseByOwnerId => self == Self::OwnerGivenOut && is_ours && state.was_passed,
        }
    }

    fn grant(self, state: &mut State) {
        let who = state.queue.remove(0);
        (state.holder, state.grants) = (Some(who), state.grants + 1);
        state.counter += 1;
        let lease = Lease { grant: state.grants, token: state.counter, is_valid: true };
        if who == Who::Other {
            state.other = Other::Holding;
            return state.tokens.push((lease.grant, lease.token));
        }
        state.phase = Phase::Granted(lease);
        if self == Self::CountedAtGrant {
            state.last = state.arrived;
        }
        if !self.swaps() && self != Self::NoReservation {
            state.counter += state.last - state.current;
        }
    }
}

impl Rules for Passing {
    type State = State;
    type Step = Step;

    fn bounds(&self) -> String {
        format!(
            "{TASKS} tasks of one process and one other process, each with one turn; one break; \
             pauses and delays may be of any length"
        )
    }

    fn steps(&self, state: &State) -> Vec<Step> {
        use Step::*;
        let of_tasks = [Arrive, Send, Hear, Pass, Swap, Release, ValidityEnds, ReleaseByOwnerId];
        let others = [Join, OtherJoins, Grant, OtherReleases, Expire, Break];
        of_tasks.into_iter().chain(others).filter(|step| self.allows(state, *step)).collect()
    }

    fn after(&self, state: &State, step: &Step) -> State {
        let mut next = state.clone();
        match (*step, state.phase) {
            (Step::Arrive, _) => next.arrived += 1,
            (Step::Send, _) => next.ask(),
            (Step::Join, _) => {
                next.queue.push(Who::Tasks);
                next.phase = Phase::Queued;
            }
            (Step::OtherJoins, _) => {
                next.queue.push(Who::Other);
                next.other_came_after = Some(state.arrived);
            }
            (Step::Grant, _) => self.grant(&mut next),
            (Step::Hear, Phase::Granted(lease)) => next.hold(lease),
            (Step::Pass, Phase::Holding(lease)) => {
                (next.current, next.was_passed) = (state.current + 1, true);
                let token = lease.token + u8::from(*self != Self::SameToken);
                next.hold(Lease { token, is_valid: true, ..lease });
            }
            (Step::Swap, _) => {
                next.free(Who::Tasks);
                next.ask();
                let place = if *self == Self::Swap { next.queue.len() } else { 0 };
                next.queue.insert(place, Who::Tasks);
                next.phase = Phase::Queued;
            }
            (Step::Release, _) => {
                next.free(Who::Tasks);
                next.phase = Phase::Idle;
            }
            (Step::OtherReleases, _) => {
                next.free(Who::Other);
                next.other = Other::Done;
            }
            (Step::ValidityEnds, _) => {
                if let Phase::Granted(lease) | Phase::Holding(lease) = &mut next.phase {
                    lease.is_valid = false;
                }
            }
            (Step::Expire | Step::Break | Step::ReleaseByOwnerId, _) => {
                next.free(Who::Tasks);
                next.was_broken |= *step == Step::Break;
            }
            (Step::Hear | Step::Pass, _) => {}
        }
        next
    }

    fn tell(&self, before: &State, step: &Step) -> String {
        let (task, next) = (before.current, before.current + 1);
        let token = || self.after(before, step).tokens.last().map_or(0, |(_, token)| *token);
        match step {
            Step::Arrive => format!("Task {} begins to wait.", before.arrived + 1),
            Step::Send => format!("Task {next} sends its request."),
            Step::Join => format!("The request of task {task} joins the store's queue."),
            Step::OtherJoins => "The other process joins the store's queue.".to_owned(),
            Step::Grant if before.queue.first() == Some(&Who::Other) => {
                format!("The other process gets the lock, with token {}.", token())
            }
            Step::Grant => format!("The store grants the lock to task {task}."),
            Step::Hear => format!("Task {task} hears that it has token {}.", token()),
            Step::Pass => {
                format!("Task {task} passes the lease to task {next}, with token {}.", token())
            }
            Step::Swap => {
                format!("One step ends the lease of task {task}, and queues task {next}.")
            }
            Step::Release => format!("Task {task} releases the lock."),
            Step::OtherReleases => "The other process releases the lock.".to_owned(),
            Step::ValidityEnds => format!("The validity of task {task} ends."),
            Step::Expire => "The lease ends in the store.".to_owned(),
            Step::Break => "An operator breaks the lock.".to_owned(),
            Step::ReleaseByOwnerId => format!("Task {} releases by the owner id.", task - 1),
        }
    }

    fn violation(state: &State) -> Option<String> {
        let mut tokens = state.tokens.clone();
        // The sort is stable, so the tokens of one grant stay in the order of their holders.
        tokens.sort_by_key(|(grant, _)| *grant);
        let pairs = tokens.iter().zip(tokens.iter().skip(1));
        if let Some(((_, first), (_, second))) = pairs.clone().find(|(a, b)| b.1 <= a.1) {
            return Some(format!("A holder with token {second} follows one with token {first}."));
        }
        if state.was_overtaken {
            return Some("A task has overtaken the other process, which came first.".to_owned());
        }
        let are_both_sure = state.is_sure() && state.other == Other::Holding && !state.was_broken;
        are_both_sure.then(|| "Both processes now act as the holder.".to_owned())
    }

    fn cases(&self) -> Vec<Property<Question<Self>>> {
        let mut cases = vec![
            Property::sometimes("all get the lock", |_, state: &State| {
                state.tokens.len() > usize::from(TASKS)
            }),
            Property::sometimes("a task holds beside the other process", |_, state: &State| {
                state.is_sure() && state.other == Other::Holding
            }),
        ];
        if !self.swaps() {
            cases.push(Property::sometimes("one grant serves all tasks", |_, state: &State| {
                state.grants == 1 && state.tokens.len() == usize::from(TASKS)
            }));
            cases.push(Property::sometimes("a broken lease is passed", |_, state: &State| {
                state.was_passed && state.is_sure() && state.holder.is_none()
            }));
        }
        cases
    }
}
