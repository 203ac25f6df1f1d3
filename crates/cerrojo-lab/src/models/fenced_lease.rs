//! A lease, and a counter behind a fence.
//!
//! Each client gets the next token, reads the counter, and sends a write that adds one. The model has no clock. A lease may end
//! at any moment, and any step may come late or never. That covers every pause, delay and clock jump.

use stateright::Property;

use super::exploration::{Question, Rules};

const CLIENTS: usize = 5;

/// How the storage treats tokens.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fence {
    /// Reads and writes are checked, and both raise the fence.
    Whole,
    /// Reads and writes are checked, but only writes raise the fence.
    RaisedByWrites,
    Missing,
}

#[derive(Clone, Debug, Default, PartialEq, Hash)]
pub(super) struct State {
    /// In the order of their grants. Client 1 has token 1, and so on.
    clients: Vec<Phase>,
    /// Whether the lease of the latest grant has not ended.
    is_leased: bool,
    greatest_token: usize,
    counter: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Hash)]
enum Phase {
    Granted,
    /// The client has read the counter, and writes this value next.
    Writing(usize),
    Written,
    ReadRefused,
    WriteRefused,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Step {
    Grant,
    /// The lease ends, by release or by expiry.
    End,
    Read {
        token: usize,
    },
    Write {
        token: usize,
        value: usize,
    },
}

impl State {
    fn count(&self, phase: Phase) -> usize {
        self.clients.iter().filter(|other| **other == phase).count()
    }

    fn set(&mut self, token: usize, phase: Phase) {
        if let Some(place) = self.clients.get_mut(token - 1) {
            *place = phase;
        }
    }
}

impl Fence {
    fn admits(self, state: &State, token: usize) -> bool {
        self == Self::Missing || token >= state.greatest_token
    }
}

impl Rules for Fence {
    type State = State;
    type Step = Step;

    fn bounds(&self) -> String {
        format!(
            "{CLIENTS} grants, each with one read and one write; a lease may end at any moment, \
             and pauses and delays may be of any length"
        )
    }

    fn steps(&self, state: &State) -> Vec<Step> {
        let access = |(token, phase): (usize, &Phase)| match *phase {
            Phase::Granted => Some(Step::Read { token }),
            Phase::Writing(value) => Some(Step::Write { token, value }),
            _ => None,
        };
        let grant = (state.clients.len() < CLIENTS).then_some(Step::Grant);
        let service = if state.is_leased { Some(Step::End) } else { grant };
        (1..).zip(&state.clients).filter_map(access).chain(service).collect()
    }

    fn after(&self, state: &State, step: &Step) -> State {
        let mut next = state.clone();
        match *step {
            Step::Grant => {
                next.clients.push(Phase::Granted);
                next.is_leased = true;
            }
            Step::End => next.is_leased = false,
            Step::Read { token } if self.admits(state, token) => {
                next.set(token, Phase::Writing(state.counter + 1));
                if *self == Self::Whole {
                    next.greatest_token = token;
                }
            }
            Step::Write { token, value } if self.admits(state, token) => {
                next.set(token, Phase::Written);
                (next.greatest_token, next.counter) = (token, value);
            }
            Step::Read { token } => next.set(token, Phase::ReadRefused),
            Step::Write { token, .. } => next.set(token, Phase::WriteRefused),
        }
        next
    }

    fn tell(&self, before: &State, step: &Step) -> String {
        let latest = before.clients.len();
        match *step {
            Step::Grant => format!("Client {0} gets the lease, with token {0}.", latest + 1),
            Step::End => format!("The lease of client {latest} ends."),
            Step::Read { token } | Step::Write { token, .. } if !self.admits(before, token) => {
                format!("The fence refuses token {token}.")
            }
            Step::Read { token } => format!("Client {token} reads {}.", before.counter),
            Step::Write { token, value } => {
                format!("The write of client {token} arrives, and sets the counter to {value}.")
            }
        }
    }

    fn violation(state: &State) -> Option<String> {
        let (added, counter) = (state.count(Phase::Written), state.counter);
        (added != counter).then(|| {
            format!(
                "{added} clients have added one, but the counter is {counter}: an update is lost."
            )
        })
    }

    fn cases(&self) -> Vec<Property<Question<Self>>> {
        vec![
            Property::sometimes("all updates land", |_, state: &State| state.counter == CLIENTS),
            Property::sometimes("a late read is refused", |_, state: &State| {
                state.count(Phase::ReadRefused) > 0
            }),
            Property::sometimes("a late write is refused", |_, state: &State| {
                state.count(Phase::WriteRefused) > 0
            }),
            Property::sometimes("two clients are about to write one value", |_, state: &State| {
                state.count(Phase::Writing(1)) > 1
            }),
        ]
    }
}
