use rand::{RngExt, SeedableRng, rngs::StdRng};
use stateright::semantics::{ConsistencyTester, LinearizabilityTester, SequentialSpec};

use super::{Model, Searched, Timed, search};

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Register(u64);

#[derive(Clone, Copy, Debug)]
enum Step {
    Read(u64),
    Write(u64),
    Swap(u64, u64),
}

impl Model for Register {
    type Step = Step;

    fn after(&self, step: &Step) -> Option<Self> {
        match *step {
            Step::Read(value) => (self.0 == value).then_some(Self(value)),
            Step::Write(value) => Some(Self(value)),
            Step::Swap(old, new) => (self.0 == old).then_some(Self(new)),
        }
    }
}

impl SequentialSpec for Register {
    type Op = Step;
    type Ret = bool;

    fn invoke(&mut self, step: &Step) -> bool {
        self.after(step).map(|next| *self = next).is_some()
    }
}

fn known(from_ns: u64, until_ns: u64, step: Step) -> Timed<Step> {
    Timed { from_ns, until_ns: Some(until_ns), step }
}

fn unknown(from_ns: u64, step: Step) -> Timed<Step> {
    Timed { from_ns, until_ns: None, step }
}

fn random_step(rng: &mut StdRng) -> Timed<Step> {
    let (a, b) = (rng.random_range(0..3), rng.random_range(0..3));
    let step = [Step::Read(a), Step::Write(a), Step::Swap(a, b)][rng.random_range(0..3)];
    let from_ns = rng.random_range(0..10);
    let until_ns = rng.random_bool(0.75).then(|| from_ns + rng.random_range(0..7));
    Timed { from_ns, until_ns, step }
}

/// What stateright's tester says: the first end after which it finds no order.
fn oracle(steps: &[Timed<Step>]) -> Searched {
    let asks = steps.iter().enumerate().map(|(at, step)| (step.from_ns, false, at));
    let ends = steps.iter().enumerate().filter_map(|(at, step)| Some((step.until_ns?, true, at)));
    let mut events: Vec<_> = asks.chain(ends).collect();
    events.sort_unstable();
    let mut tester = LinearizabilityTester::new(Register(0));
    for (_, is_end, at) in events {
        if !is_end {
            tester.on_invoke(at, steps[at].step).unwrap();
        } else if !tester.on_return(at, true).unwrap().is_consistent() {
            return Searched::Stuck(at);
        }
    }
    Searched::Found
}

#[test]
fn agrees_with_stateright_on_the_result_and_the_place() {
    let mut rng = StdRng::seed_from_u64(1);
    let mut found = 0;
    for _ in 0..1_000 {
        let steps: Vec<_> = (0..rng.random_range(0..8)).map(|_| random_step(&mut rng)).collect();
        let searched = search(Register(0), &steps, u64::MAX);
        assert_eq!(searched, oracle(&steps), "{steps:?}");
        found += usize::from(searched == Searched::Found);
    }
    assert!((250..750).contains(&found), "{found} of 1,000 have an order");
}

#[test]
fn a_long_sequential_history_needs_no_extra_try() {
    let mut steps: Vec<_> = (0..200_000).map(|n| known(n, n, Step::Swap(n, n + 1))).collect();
    steps.extend((0..1_000).map(|n| unknown(n, Step::Write(n))));
    assert_eq!(search(Register(0), &steps, 0), Searched::Found);
}

#[test]
fn a_fault_at_the_end_of_a_sequential_history_needs_no_extra_try() {
    let mut steps: Vec<_> = (0..1_000).map(|n| known(n, n, Step::Write(n))).collect();
    steps.push(known(1_000, 1_000, Step::Read(0)));
    assert_eq!(search(Register(0), &steps, 0), Searched::Stuck(1_000));
}

#[test]
fn an_unknown_step_takes_effect_at_most_once_and_not_before_it_began() {
    let reads = [1, 0, 1].into_iter().zip(1..).map(|(value, at)| known(at, at, Step::Read(value)));
    let mut steps: Vec<_> = reads.collect();
    steps.extend([unknown(0, Step::Write(0)), unknown(0, Step::Write(1))]);
    steps.push(unknown(4, Step::Write(1)));
    assert_eq!(search(Register(0), &steps, 100), Searched::Stuck(2));
    steps.push(unknown(3, Step::Write(1)));
    assert_eq!(search(Register(0), &steps, 100), Searched::Found);
}

#[test]
fn the_subsets_of_unknown_steps_are_not_tried_one_by_one() {
    let mut steps = vec![known(1, 1, Step::Read(99))];
    steps.extend((0..50).map(|n| unknown(0, Step::Write(n))));
    assert_eq!(search(Register(0), &steps, 5_000), Searched::Stuck(0));
}

#[test]
fn at_the_limit_nothing_is_decided() {
    let mut steps = vec![known(2, 2, Step::Read(99))];
    steps.extend((0..8).map(|n| known(0, 1, Step::Write(n))));
    assert_eq!(search(Register(0), &steps, 100), Searched::NotDecided);
    assert_eq!(search(Register(0), &steps, 100_000), Searched::Stuck(0));
}
