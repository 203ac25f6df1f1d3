//! Looks for an order in which each grant of a lock finds room.
//!
//! A grant began at some moment between its call and its answer, and a later beginning gives no earlier end. So for a given
//! order of the beginnings, the earliest ones are best.

use std::marker::PhantomData;

use cerrojo::Permits;

use super::{
    grant::Grant,
    search::{Model, Searched, Timed, search},
    shares::Kind,
};
use crate::history::Nanos;

/// The place of the first grant that finds no room after those before it.
pub(super) fn first_misfit<'a>(grants: &[&'a Grant<'a>]) -> Option<usize> {
    let mut room = Room::default();
    grants.iter().position(|grant| !room.enter(grant))
}

/// Tries every order. Each grant comes with the number of grants that must have begun before it.
pub(super) fn search_order<'a>(
    grants: impl Iterator<Item = (&'a Grant<'a>, usize)>,
    limit: u64,
) -> Searched {
    let timed = |step: (&'a Grant<'a>, usize)| Timed {
        from_ns: step.0.asked_ns,
        until_ns: Some(step.0.answered_ns()),
        step,
    };
    search(Room::default(), &grants.map(timed).collect::<Vec<_>>(), limit)
}

/// The earliest ends of the holds so far. What has ended is forgotten, so that the search meets equal states again.
#[derive(Clone, Default, PartialEq, Eq, Hash)]
struct Room<'a> {
    /// No further grant begins before this: the last one has begun, and no writer is left.
    open_ns: Nanos,
    readers_ns: Nanos,
    /// Of all holds, whatever they take.
    free_ns: Nanos,
    /// By their ends. All have the same N.
    permits: Vec<(Nanos, Permits)>,
    grants: usize,
    steps: PhantomData<&'a ()>,
}

impl Room<'_> {
    /// False: it cannot begin before its answer.
    fn enter(&mut self, grant: &Grant<'_>) -> bool {
        let began_ns = self.first_room(grant.part.kind).max(self.open_ns).max(grant.asked_ns);
        let end_ns = grant.end(began_ns);
        self.open_ns = began_ns;
        match grant.part.kind {
            Kind::Writer => {
                self.open_ns = end_ns.min(grant.part.downgraded_ns).max(began_ns);
                self.readers_ns = end_ns;
            }
            Kind::Reader => self.readers_ns = self.readers_ns.max(end_ns),
            Kind::Permits(permits) => {
                let place = self.permits.partition_point(|(other_ns, _)| *other_ns < end_ns);
                self.permits.insert(place, (end_ns, permits));
            }
            Kind::Unknown => {}
        }
        self.readers_ns = self.readers_ns.max(self.open_ns);
        self.free_ns = self.free_ns.max(end_ns);
        self.permits.drain(..self.permits.partition_point(|(end_ns, _)| *end_ns <= self.open_ns));
        self.grants += 1;
        began_ns <= grant.answered_ns()
    }

    fn first_room(&self, kind: Kind) -> Nanos {
        match kind {
            Kind::Writer => self.free_ns,
            Kind::Reader => self.permits.last().map_or(0, |(end_ns, _)| *end_ns),
            Kind::Permits(asked) => self.readers_ns.max(self.first_room_among_permits(asked)),
            Kind::Unknown => 0,
        }
    }

    /// The end of the last hold that must go.
    fn first_room_among_permits(&self, asked: Permits) -> Nanos {
        let mut sum = asked.taken();
        let in_the_way = self.permits.iter().rev().find(|(_, held)| {
            sum += held.taken();
            sum > asked.total() || held.total() != asked.total()
        });
        in_the_way.map_or(0, |(end_ns, _)| *end_ns)
    }
}

impl<'a> Model for Room<'a> {
    type Step = (&'a Grant<'a>, usize);

    fn after(&self, (grant, before): &Self::Step) -> Option<Self> {
        let mut next = (self.grants >= *before).then(|| self.clone())?;
        next.enter(grant).then_some(next)
    }

    fn numbers(&self) -> usize {
        2 * self.permits.len()
    }
}
