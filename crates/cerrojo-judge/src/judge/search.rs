//! Searches for an order of overlapping calls that a model accepts.
//!
//! This is the depth-first search of Wing and Gong, with Lowe's memo of the places already seen. Two things keep long
//! histories cheap. The step that ends first is tried first, so a sequential history costs one try for each step. And a
//! place names only the steps taken out of order, so its size does not grow with the history.

use std::{collections::HashMap, hash::Hash, iter, rc::Rc};

use crate::history::Nanos;

/// Keeping or comparing this many numbers costs as much as one try. So the limit also bounds memory.
const NUMBERS_PER_TRY: usize = 16;

/// What calls act on.
pub(super) trait Model: Clone + Eq + Hash {
    /// One call with its answer.
    type Step;

    /// The state after `step`; `None` if it cannot have had its answer in this state.
    fn after(&self, step: &Self::Step) -> Option<Self>;

    /// How many numbers the state keeps on the heap. They count against the search's limit.
    fn numbers(&self) -> usize {
        0
    }
}

/// A step that took effect at one moment between two times, both included.
#[derive(Clone, Debug)]
pub(super) struct Timed<S> {
    pub(super) from_ns: Nanos,
    /// `None`: its outcome is unknown. It took effect at any later time, or never.
    pub(super) until_ns: Option<Nanos>,
    pub(super) step: S,
}

/// The result of a search.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Searched {
    /// There is an order.
    Found,
    /// There is no order. None gets past the end of the step with this index.
    Stuck(usize),
    /// The limit was reached.
    NotDecided,
}

/// Tries at most `limit` steps beyond one for each of `steps`, which may come in any order.
pub(super) fn search<M: Model>(start: M, steps: &[Timed<M::Step>], limit: u64) -> Searched {
    let schedule = Schedule::of(steps);
    let tries = usize::try_from(limit).unwrap_or(usize::MAX).saturating_add(steps.len());
    let place = Place { due: 0, early: Set::default(), state: start };
    let todo = vec![Todo::Due(Node { place, spent: Set::default() })];
    let search = Search { schedule: &schedule, todo, seen: HashMap::new(), budget: Budget(tries) };
    search.run().unwrap_or(Searched::NotDecided)
}

/// A step whose outcome is known.
struct Known<'a, S> {
    /// The step's index in the caller's list.
    index: usize,
    from_ns: Nanos,
    until_ns: Nanos,
    step: &'a S,
    /// The next known step that begins earlier than this one.
    next_earlier: usize,
}

/// The steps, in the orders in which the search needs them.
struct Schedule<'a, S> {
    /// Sorted by end.
    known: Vec<Known<'a, S>>,
    /// Sorted by beginning.
    unknown: Vec<&'a Timed<S>>,
}

impl<'a, S> Schedule<'a, S> {
    fn of(steps: &'a [Timed<S>]) -> Self {
        let as_known = |(index, Timed { from_ns, until_ns, step }): (usize, &'a Timed<S>)| {
            let (from_ns, until_ns) = (*from_ns, (*until_ns)?);
            Some(Known { index, from_ns, until_ns, step, next_earlier: usize::MAX })
        };
        let mut known: Vec<_> = steps.iter().enumerate().filter_map(as_known).collect();
        known.sort_by_key(|known| known.until_ns);
        link_earlier(&mut known);
        let mut unknown: Vec<_> = steps.iter().filter(|step| step.until_ns.is_none()).collect();
        unknown.sort_by_key(|step| step.from_ns);
        Self { known, unknown }
    }

    /// The known steps after the one at `due` that have begun by `now_ns`.
    fn open_after(&self, due: usize, now_ns: Nanos) -> Vec<(usize, &'a S)> {
        let (mut open, mut at) = (Vec::new(), due + 1);
        while let Some(known) = self.known.get(at) {
            if known.from_ns <= now_ns {
                open.push((at, known.step));
                at += 1;
            } else {
                at = known.next_earlier;
            }
        }
        open
    }
}

fn link_earlier<S>(known: &mut [Known<'_, S>]) {
    let mut later: Vec<(usize, Nanos)> = Vec::new();
    for (at, step) in known.iter_mut().enumerate().rev() {
        while later.pop_if(|(_, from_ns)| *from_ns >= step.from_ns).is_some() {}
        step.next_earlier = later.last().map_or(usize::MAX, |(at, _)| *at);
        later.push((at, step.from_ns));
    }
}

/// Sorted indexes of steps. Clones share them.
#[derive(Clone, Default, PartialEq, Eq, Hash)]
struct Set(Rc<[usize]>);

impl Set {
    fn has(&self, step: usize) -> bool {
        self.0.binary_search(&step).is_ok()
    }

    fn with(&self, step: usize) -> Self {
        let (before, after) = self.0.split_at(self.0.partition_point(|other| *other < step));
        Self([before, &[step], after].concat().into())
    }

    fn is_within(&self, other: &Self) -> bool {
        self.0.iter().all(|step| other.has(*step))
    }

    fn weight(&self) -> usize {
        self.0.len() / NUMBERS_PER_TRY
    }
}

/// Which known steps have taken effect, and with what result.
#[derive(Clone, PartialEq, Eq, Hash)]
struct Place<M> {
    /// The first known step that has not taken effect.
    due: usize,
    /// The steps after `due` that have taken effect.
    early: Set,
    state: M,
}

impl<M> Place<M> {
    fn past_due(&self, state: M) -> Self {
        let next = self.due + 1;
        let passed = iter::zip(next.., self.early.0.iter()).take_while(|(a, b)| a == *b).count();
        let early = match passed {
            0 => self.early.clone(),
            _ => Set(self.early.0.split_at(passed).1.into()),
        };
        Self { due: next + passed, early, state }
    }
}

struct Node<M> {
    place: Place<M>,
    /// The unknown steps that have taken effect on the way.
    spent: Set,
}

enum Todo<M> {
    /// Try the step that is due.
    Due(Node<M>),
    /// The due step led nowhere: try each step that may come before it.
    Others(Node<M>),
}

/// The tries that are left.
struct Budget(usize);

struct LimitReached;

impl Budget {
    fn pay(&mut self, tries: usize) -> Result<(), LimitReached> {
        self.0 = self.0.checked_sub(tries).ok_or(LimitReached)?;
        Ok(())
    }
}

struct Search<'a, M: Model> {
    schedule: &'a Schedule<'a, M::Step>,
    todo: Vec<Todo<M>>,
    /// For each place, the sets of unknown steps with which it was reached.
    seen: HashMap<Place<M>, Vec<Set>>,
    budget: Budget,
}

impl<M: Model> Search<'_, M> {
    fn run(mut self) -> Result<Searched, LimitReached> {
        let mut farthest = (0, 0);
        while let Some(todo) = self.todo.pop() {
            let (Todo::Due(node) | Todo::Others(node)) = &todo;
            let Some(due) = self.schedule.known.get(node.place.due) else {
                return Ok(Searched::Found);
            };
            farthest = farthest.max((node.place.due, due.index));
            match todo {
                Todo::Due(node) => self.try_due(node, due.step)?,
                Todo::Others(node) => {
                    // The last one added is taken first: an unknown step is the last resort.
                    self.try_unknown(&node, due.until_ns)?;
                    self.try_early(&node, due.until_ns)?;
                }
            }
        }
        Ok(Searched::Stuck(farthest.1))
    }

    fn try_due(&mut self, node: Node<M>, step: &M::Step) -> Result<(), LimitReached> {
        let next = self.after(&node, step)?.map(|state| node.place.past_due(state));
        let spent = node.spent.clone();
        self.todo.push(Todo::Others(node));
        next.map_or(Ok(()), |place| self.visit(Node { place, spent }))
    }

    fn try_early(&mut self, node: &Node<M>, now_ns: Nanos) -> Result<(), LimitReached> {
        let Place { due, early, .. } = &node.place;
        let open = self.schedule.open_after(*due, now_ns);
        for (at, step) in open.into_iter().rev().filter(|(at, _)| !early.has(*at)) {
            if let Some(state) = self.after(node, step)? {
                let place = Place { due: *due, early: early.with(at), state };
                self.visit(Node { place, spent: node.spent.clone() })?;
            }
        }
        Ok(())
    }

    fn try_unknown(&mut self, node: &Node<M>, now_ns: Nanos) -> Result<(), LimitReached> {
        let Place { due, early, .. } = &node.place;
        let begun = self.schedule.unknown.iter().take_while(|timed| timed.from_ns <= now_ns);
        for (at, timed) in begun.enumerate().filter(|(at, _)| !node.spent.has(*at)) {
            if let Some(state) = self.after(node, &timed.step)? {
                self.budget.pay(node.spent.weight())?;
                let place = Place { due: *due, early: early.clone(), state };
                self.visit(Node { place, spent: node.spent.with(at) })?;
            }
        }
        Ok(())
    }

    fn after(&mut self, node: &Node<M>, step: &M::Step) -> Result<Option<M>, LimitReached> {
        self.budget.pay(1 + node.place.state.numbers() / NUMBERS_PER_TRY)?;
        Ok(node.place.state.after(step))
    }

    /// Queues a node, unless its place was already reached with a subset of its unknown steps. An unknown step need never take
    /// effect, so spending more of them allows nothing new.
    fn visit(&mut self, node: Node<M>) -> Result<(), LimitReached> {
        self.budget.pay(node.place.early.weight())?;
        let ways = self.seen.entry(node.place.clone()).or_default();
        self.budget.pay(ways.len() * node.spent.0.len() / NUMBERS_PER_TRY)?;
        if !ways.iter().any(|spent| spent.is_within(&node.spent)) {
            ways.retain(|spent| !node.spent.is_within(spent));
            ways.push(node.spent.clone());
            self.todo.push(Todo::Due(node));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
