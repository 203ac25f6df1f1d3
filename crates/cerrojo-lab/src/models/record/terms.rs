//! The terms of holders and their ends, with one writer and two readers.
//!
//! Each write names the version that it was made on, and may arrive at any later time or never. No two versions are equal, so a
//! second copy does nothing. A client learns of its write only by a look, which covers a success, a lost answer and a wrong conflict.
//! Time passes in ticks, which all clients count alike. The record is never deleted here.

use stateright::Property;

use super::{LEASE_IS_MISSING, at, exclude, name, update};
use crate::models::exploration::{Question, Rules};

const CLIENTS: usize = 3;
const WRITERS: usize = 1;
const WRITER: usize = 0;
const WRITES_MAX: usize = 3;
const TICKS_MAX: u8 = 3;
/// A grant has the long TTL. A renewal has either.
const LONG: u8 = 2;
const SHORT: u8 = 1;
/// How far the store's time of an answer is ahead of its time of a write.
const SKEW: u8 = 1;

/// The algorithm, or the one rule that it lacks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::models) enum Terms {
    Whole,
    NoMargin,
    ValidityFromAnswer,
    RenewalKeepsTerm,
    RenewalDropsLongerTerm,
    ReleaseWithoutCondition,
}

#[derive(Clone, Debug, Default, PartialEq, Hash)]
pub(in crate::models) struct State {
    now: u8,
    /// All writes. Each version is named by the index of its write.
    writes: Vec<Write>,
    /// The current version. `None`: the free record at the start.
    current: Option<usize>,
    clients: [Client; CLIENTS],
}

#[derive(Clone, Copy, Debug, PartialEq, Hash)]
struct Write {
    by: usize,
    on: Option<usize>,
    record: Record,
    ttl: u8,
    sent_at: u8,
    written_at: Option<u8>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Hash)]
struct Record {
    token: u8,
    holders: [Option<Holder>; CLIENTS],
}

/// A term is named by the write that has started it.
#[derive(Clone, Copy, Debug, PartialEq, Hash)]
struct Holder {
    token: u8,
    term: usize,
    longer: Option<usize>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Hash)]
struct Client {
    /// The version that it saw last.
    seen: Option<usize>,
    /// When each term of another client ends, as far as it can tell.
    ends: [Option<u8>; WRITES_MAX],
    token: Option<u8>,
    valid_until: u8,
    has_released: bool,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(in crate::models) enum Step {
    Tick,
    Look(usize),
    Acquire(usize),
    Renew(usize, u8),
    Release(usize),
    Arrive(usize),
}

impl Holder {
    fn terms(self) -> impl Iterator<Item = usize> {
        std::iter::once(self.term).chain(self.longer)
    }
}

impl State {
    fn client(&self, client: usize) -> Client {
        at(&self.clients, client)
    }

    fn record(&self, version: Option<usize>) -> Record {
        version
            .and_then(|write| self.writes.get(write))
            .map(|write| write.record)
            .unwrap_or_default()
    }

    fn holds(&self, client: usize) -> bool {
        self.now < self.client(client).valid_until
    }

    /// The version that the client saw, without the other holders whose terms have ended for it.
    fn draft(&self, client: usize) -> Record {
        let (own, mut record) = (self.client(client), self.record(self.client(client).seen));
        let has_ended =
            |term| own.ends.get(term).copied().flatten().is_some_and(|end| end <= self.now);
        for holder in &mut record.holders {
            holder.take_if(|holder| holder.terms().all(has_ended));
        }
        record
    }

    /// Sends the client's draft, with `own` in the client's place.
    fn send(&mut self, by: usize, ttl: u8, own: Option<Holder>) {
        let mut record = self.draft(by);
        record.token = record.token.max(own.map_or(0, |own| own.token));
        update(&mut record.holders, by, |place| *place = own);
        self.writes.push(Write {
            by,
            on: self.client(by).seen,
            record,
            ttl,
            sent_at: self.now,
            written_at: None,
        });
    }

    fn own(&self, client: usize) -> Option<Holder> {
        self.record(self.client(client).seen).holders.get(client).copied().flatten()
    }
}

impl Terms {
    fn look(self, state: &State, client: usize) -> Client {
        let mut own = Client { seen: state.current, ..state.client(client) };
        let margin = if self == Self::NoMargin { 0 } else { SKEW };
        for holder in state.record(state.current).holders.into_iter().flatten() {
            for (term, write) in
                holder.terms().filter_map(|term| Some((term, state.writes.get(term)?)))
            {
                if write.by != client {
                    let by_store =
                        write.written_at.unwrap_or(state.now) + write.ttl + margin - SKEW;
                    let end = (state.now + write.ttl).min(by_store);
                    update(&mut own.ends, term, |known| *known = known.or(Some(end)));
                } else if !own.has_released {
                    let from =
                        if self == Self::ValidityFromAnswer { state.now } else { write.sent_at };
                    (own.token, own.valid_until) =
                        (Some(holder.token), own.valid_until.max(from + write.ttl));
                }
            }
        }
        // A holder that renews with the same term counts from its own latest write.
        let last = state.current.and_then(|write| state.writes.get(write));
        if let Some(write) = last.filter(|write| write.by == client && !own.has_released) {
            own.valid_until = own.valid_until.max(write.sent_at + write.ttl);
        }
        own
    }

    fn renewed(self, state: &State, own: Holder, ttl: u8) -> Holder {
        let outlasts = |term: &usize| state.writes.get(*term).is_some_and(|write| write.ttl > ttl);
        let (term, longer) = (state.writes.len(), own.terms().find(outlasts));
        match self {
            Self::RenewalKeepsTerm => own,
            Self::RenewalDropsLongerTerm => Holder { term, longer: None, ..own },
            _ => Holder { term, longer, ..own },
        }
    }

    fn writes_of(state: &State, client: usize) -> Vec<Step> {
        let is_blocked = (0..)
            .zip(state.draft(client).holders)
            .any(|(other, holder)| holder.is_some() && exclude(WRITERS, client, other));
        let own = state.client(client);
        match state.own(client) {
            _ if state.writes.len() == WRITES_MAX || own.has_released => Vec::new(),
            Some(_) => {
                vec![Step::Renew(client, LONG), Step::Renew(client, SHORT), Step::Release(client)]
            }
            None if is_blocked || own.token.is_some() => Vec::new(),
            None => vec![Step::Acquire(client)],
        }
    }
}

impl Rules for Terms {
    type State = State;
    type Step = Step;

    fn bounds(&self) -> String {
        format!(
            "one writer and two readers, {WRITES_MAX} writes and {TICKS_MAX} ticks; TTLs of {SHORT} and {LONG} \
             ticks; the store's clocks differ by {SKEW} tick; any write may arrive late or never"
        )
    }

    fn steps(&self, state: &State) -> Vec<Step> {
        let may_arrive = |write: &Write| {
            let is_free = *self == Self::ReleaseWithoutCondition && write.ttl == 0;
            write.written_at.is_none() && (write.on == state.current || is_free)
        };
        let arrivals = (0..).zip(&state.writes).filter(|(_, write)| may_arrive(write));
        let looks = (0..CLIENTS).filter(|client| state.client(*client).seen != state.current);
        (0..CLIENTS)
            .flat_map(|client| Self::writes_of(state, client))
            .chain(arrivals.map(|(write, _)| Step::Arrive(write)))
            .chain(looks.map(Step::Look))
            .chain((state.now < TICKS_MAX).then_some(Step::Tick))
            .collect()
    }

    fn after(&self, state: &State, step: &Step) -> State {
        let mut next = state.clone();
        let mut set = |client, own| update(&mut next.clients, client, |old| *old = own);
        match *step {
            Step::Tick => next.now += 1,
            Step::Look(client) => set(client, self.look(state, client)),
            Step::Acquire(client) => {
                let (token, term) = (state.draft(client).token + 1, state.writes.len());
                next.send(client, LONG, Some(Holder { token, term, longer: None }));
            }
            Step::Renew(client, ttl) => {
                next.send(client, ttl, state.own(client).map(|own| self.renewed(state, own, ttl)));
            }
            Step::Release(client) => {
                set(client, Client { valid_until: 0, has_released: true, ..state.client(client) });
                next.send(client, 0, None);
            }
            Step::Arrive(write) => {
                next.current = Some(write);
                update(&mut next.writes, write, |write| write.written_at = Some(state.now));
            }
        }
        next
    }

    fn tell(&self, before: &State, step: &Step) -> String {
        let name = |client| name(WRITERS, client);
        let write = before.writes.len() + 1;
        match *step {
            Step::Tick => "A tick passes.".to_owned(),
            Step::Look(client) => format!("{} looks at the record.", name(client)),
            Step::Acquire(client) => {
                format!("{} sends write {write}, which takes the lock.", name(client))
            }
            Step::Renew(client, ttl) => {
                format!("{} sends write {write}, which renews with a TTL of {ttl}.", name(client))
            }
            Step::Release(client) => {
                format!("{} sends write {write}, which releases.", name(client))
            }
            Step::Arrive(write) => format!("Write {} is written.", write + 1),
        }
    }

    fn violation(state: &State) -> Option<String> {
        let mut pairs = (0..CLIENTS).flat_map(|one| (0..one).map(move |other| (one, other)));
        let is_in_record =
            |client| state.record(state.current).holders.get(client).is_some_and(Option::is_some);
        let token = |client| state.client(client).token;
        if (0..CLIENTS).any(|client| state.holds(client) && !is_in_record(client)) {
            return Some(LEASE_IS_MISSING.to_owned());
        }
        pairs.find_map(|(one, other)| match (token(one), token(other)) {
            (Some(one), Some(other)) if one == other => {
                Some(format!("Two clients have token {one}."))
            }
            _ if exclude(WRITERS, one, other) && state.holds(one) && state.holds(other) => {
                Some("The writer and a reader now both act as holders.".to_owned())
            }
            _ => None,
        })
    }

    fn cases(&self) -> Vec<Property<Question<Self>>> {
        vec![
            Property::sometimes("two readers hold", |_, state: &State| {
                state.holds(1) && state.holds(2)
            }),
            Property::sometimes(
                "the writer takes over from two dead readers",
                |_, state: &State| state.holds(WRITER) && state.client(WRITER).token == Some(3),
            ),
            Property::sometimes("a short renewal keeps a longer term", |_, state: &State| {
                state
                    .record(state.current)
                    .holders
                    .iter()
                    .flatten()
                    .any(|holder| holder.longer.is_some())
            }),
        ]
    }
}
