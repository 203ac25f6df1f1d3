//! Looks for an order in which each grant of a lock finds room, and checks the tokens against that order.
//!
//! A grant began at some moment between its call and its answer, and a later beginning gives no earlier end. So for a given
//! order of the grants, the earliest beginnings are best, and one pass checks that order. The pass keeps the end of the last
//! writer, the end of the last reader, and the end of each hold of permits.
//!
//! Tokens rise from one grant to the next that it excludes. Among readers, and among permits, they only differ. So where the
//! order of the tokens fails, a search tries swapping such neighbours.

use std::marker::PhantomData;

use cerrojo::Permits;

use super::{
    Finding, Rule,
    grant::{Grant, finding},
    search::{Model, Searched, Timed, search},
    shares::{Kind, Latest},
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
    /// The last end of all holds, whatever their shares.
    free_ns: Nanos,
    /// The holds of permits, sorted by end. All have the same total N.
    permits: Vec<(Nanos, Permits)>,
    grants: usize,
    steps: PhantomData<&'a ()>,
}

impl Room<'_> {
    /// Lets the grant begin as early as possible. Returns false if that is after its answer.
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

    /// The earliest time at which enough holds have ended to make room for `asked`.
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

/// Equal tokens, and those that fall in real time. `grants` are in the order of their tokens.
pub(super) fn falling_tokens(grants: &[&Grant<'_>]) -> Vec<Finding> {
    let (mut findings, mut last_asked, mut before) = (Vec::new(), Latest::new(), None);
    for grant in grants.iter().copied() {
        let equal = before.replace(grant).filter(|before| before.token() == grant.token());
        let is_ordered = |smaller: &&Grant<'_>| smaller.part.kind.is_ordered_with(grant.part.kind);
        let smaller = last_asked.after(grant.answered_ns()).find(is_ordered);
        findings.extend(match (equal, smaller) {
            (Some(equal), _) => Some(token_not_greater(equal, grant)),
            (None, smaller) => smaller.map(|smaller| token_not_greater(grant, smaller)),
        });
        last_asked.raise(grant.part.kind, grant.asked_ns, grant);
    }
    findings.dedup_by(|one, other| one.lines.last() == other.lines.last());
    findings
}

/// Tries each order that the tokens allow: readers with neighbouring tokens may swap, and so may permits.
///
/// `grants` are in the order of their tokens, in which the one at `misfit` finds no room.
pub(super) fn search_swaps<'a>(
    grants: &[&'a Grant<'a>],
    misfit: usize,
    limit: u64,
) -> Result<Option<Finding>, NotDecided> {
    if grants.iter().all(|grant| grant.part.kind == Kind::Writer) {
        return Ok(grants.get(misfit).copied().map(out_of_order));
    }
    let known: Vec<_> = grants.iter().copied().filter(|it| it.part.kind != Kind::Unknown).collect();
    let (mut steps, may_swap) =
        (Vec::new(), |a: &&Grant<'_>, b: &&Grant<'_>| !a.part.kind.is_ordered_with(b.part.kind));
    for group in known.chunk_by(may_swap) {
        let before = steps.len();
        steps.extend(group.iter().map(|grant| (*grant, before)));
    }
    match search_order(steps.into_iter(), limit) {
        Searched::Found => Ok(None),
        Searched::Stuck(place) => Ok(known.get(place).copied().map(out_of_order)),
        Searched::NotDecided => Err(NotDecided),
    }
}

/// A search has reached its limit.
pub(super) struct NotDecided;

fn token_not_greater(earlier: &Grant<'_>, later: &Grant<'_>) -> Finding {
    let text = format!(
        "{} got token {} after {} had got token {}",
        later.client(),
        later.token().unwrap_or_default(),
        earlier.client(),
        earlier.token().unwrap_or_default(),
    );
    finding(Rule::TokenOrder, &[earlier, later], text)
}

fn out_of_order(grant: &Grant<'_>) -> Finding {
    let (client, token) = (grant.client(), grant.token().unwrap_or_default());
    let text =
        format!("{client} got token {token} before the leases with smaller tokens had ended");
    finding(Rule::TokenOrder, &[grant], text)
}
