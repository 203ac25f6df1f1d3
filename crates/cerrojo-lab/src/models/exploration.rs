//! Explores a model, and tells the shortest way to a violation.

use std::hash::Hash;

use stateright::{Checker, Model, Path, Property};

/// What the exploration of one model found.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Exploration {
    /// The algorithm, and what may go wrong.
    pub name: String,
    /// The limits within which the result holds.
    pub bounds: String,
    /// How many states were seen. Without a violation these are all that can be reached.
    pub states: usize,
    /// The steps of a shortest way to a violation, if there is one. Each is a sentence.
    pub way: Option<Vec<String>>,
    /// Whether a wrong algorithm failed, or a right one held and met all the cases that it is meant to survive.
    pub is_expected: bool,
}

/// The rules of a model, with words for its steps.
pub(super) trait Rules: Clone + Send + Sync + 'static {
    type State: Clone + Default + Hash + PartialEq + Send + Sync;
    type Step: Clone + PartialEq;

    fn bounds(&self) -> String;
    fn steps(&self, state: &Self::State) -> Vec<Self::Step>;
    fn after(&self, state: &Self::State, step: &Self::Step) -> Self::State;
    fn tell(&self, before: &Self::State, step: &Self::Step) -> String;
    /// What is wrong in this state, as a sentence.
    fn violation(state: &Self::State) -> Option<String>;
    /// The situations that some state must reach. Without them, a model in which nothing happens would hold too.
    fn cases(&self) -> Vec<Property<Question<Self>>>;
}

/// What an exploration should find.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Expected {
    Holds,
    Fails,
}

/// Safety and coverage are checked in separate runs. While any property is open, stateright replaces a counterexample with each
/// longer one that it finds.
pub(super) enum Question<R> {
    IsSafe(R),
    MeetsCases(R),
}

impl<R> Question<R> {
    fn rules(&self) -> &R {
        let (Self::IsSafe(rules) | Self::MeetsCases(rules)) = self;
        rules
    }
}

const SAFE: &str = "safe";

impl<R: Rules> Model for Question<R> {
    type State = R::State;
    type Action = R::Step;

    fn init_states(&self) -> Vec<R::State> {
        vec![R::State::default()]
    }

    fn actions(&self, state: &R::State, actions: &mut Vec<R::Step>) {
        actions.extend(self.rules().steps(state));
    }

    fn next_state(&self, state: &R::State, step: R::Step) -> Option<R::State> {
        Some(self.rules().after(state, &step))
    }

    fn properties(&self) -> Vec<Property<Self>> {
        match self {
            Self::IsSafe(_) => {
                vec![Property::always(SAFE, |_, state| R::violation(state).is_none())]
            }
            Self::MeetsCases(rules) => rules.cases(),
        }
    }
}

/// One thread searches breadth first, so the way is a shortest one and always the same.
pub(super) fn explore<R: Rules>(name: &str, rules: &R, expected: Expected) -> Exploration {
    let checker = Question::IsSafe(rules.clone()).checker().spawn_bfs().join();
    let way = checker.discovery(SAFE).map(|path| tell(rules, path));
    let is_expected = match expected {
        Expected::Holds => way.is_none() && meets_cases(rules),
        Expected::Fails => way.is_some(),
    };
    let states = checker.unique_state_count();
    Exploration { name: name.to_owned(), bounds: rules.bounds(), states, way, is_expected }
}

fn meets_cases<R: Rules>(rules: &R) -> bool {
    let checker = Question::MeetsCases(rules.clone()).checker().spawn_bfs().join();
    checker.discoveries().len() == rules.cases().len()
}

fn tell<R: Rules>(rules: &R, path: Path<R::State, R::Step>) -> Vec<String> {
    let sentence = |(state, step): (R::State, Option<R::Step>)| match step {
        Some(step) => Some(rules.tell(&state, &step)),
        None => R::violation(&state),
    };
    path.into_vec().into_iter().filter_map(sentence).collect()
}
