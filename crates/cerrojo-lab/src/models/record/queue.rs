//! The queue in the record: waiters join, are called, answer, enter, leave, die and are evicted.
//!
//! Each client watches the terms on its own clock, from its first look at them. Only the ticks that are left of a term are stored, so
//! there is no bound on ticks or writes. Of all writes on one version only one takes effect, so only that one is sent. It may arrive at
//! any later time, also after its client has died.
//!
//! A live holder's term never ends here. Left out are permits, an operator's removal of a waiter, and the rules that need the store's
//! clock: the shorter watch of a newcomer, the call of old waiters, and the clearing of a deserted queue.

use stateright::Property;

use super::{at, exclude, name, update};
use crate::models::exploration::{Question, Rules};

const CLIENTS: usize = 3;
/// The terms of a dead holder, of a resting waiter and of a called one, in ticks.
const TTL: u8 = 1;
const REST: u8 = 2;
const ANSWER_LIMIT: u8 = 2;
/// For how many ticks the dead may keep out a live waiter that does its part at once. More clients may need more.
const DELAY_MAX: u8 = REST + ANSWER_LIMIT;

/// The algorithm, or the one rule that it lacks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::models) enum Queue {
    Whole,
    WholeWithTwoWriters,
    /// A request does not call the waiter that keeps it out.
    NoChallenge,
    NoRest,
    SecondCallRestarts,
    /// A waiter is evicted at the end of its rest.
    EvictionWithoutCall,
    /// The watch of a waiter's rest goes on as that of its call.
    CallKeepsTerm,
    ReadersIgnoreWaiters,
}

#[derive(Clone, Debug, Default, PartialEq, Hash)]
pub(in crate::models) struct State {
    record: Record,
    under_way: Option<Write>,
    clients: [Client; CLIENTS],
    /// The ticks that are truly left of each waiter's term.
    left: [u8; CLIENTS],
    /// The ticks in which the [delayed](Queue::delayed) waiter has had nothing to do, and no write was under way.
    delay: u8,
    fault: Option<Fault>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Hash)]
struct Record {
    /// Counted from the last token of the current version, so that grants need no bound.
    token: u8,
    standings: [Standing; CLIENTS],
    /// The place of each waiter, from 0. The others have `None`.
    places: [Option<usize>; CLIENTS],
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Hash)]
enum Standing {
    #[default]
    Absent,
    Resting,
    Called,
    Holding,
}

#[derive(Clone, Copy, Debug, PartialEq, Hash)]
pub(in crate::models) struct Write {
    by: usize,
    record: Record,
    /// For whom it starts a new term.
    starts: [bool; CLIENTS],
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Hash)]
struct Client {
    is_dead: bool,
    has_seen_version: bool,
    /// The ticks that are left of each other client's term, on its own watch.
    watch: [Option<u8>; CLIENTS],
}

#[derive(Clone, Copy, Debug, PartialEq, Hash)]
enum Fault {
    TwoHolders,
    Token,
    Overtaken,
    EvictedEarly,
    CalledEarly,
    WritesAgain,
    Stuck,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(in crate::models) enum Step {
    Tick,
    Look(usize),
    Send(Write),
    Arrive,
    Die(usize),
}

impl Record {
    fn standing(&self, client: usize) -> Standing {
        at(&self.standings, client)
    }

    fn holds(&self, client: usize) -> bool {
        self.standing(client) == Standing::Holding
    }

    fn place(&self, client: usize) -> Option<usize> {
        at(&self.places, client)
    }

    /// All waiters are before a client that has no place.
    fn is_before(&self, waiter: usize, client: usize) -> bool {
        self.place(waiter).is_some_and(|place| self.place(client).is_none_or(|own| place < own))
    }
}

impl Write {
    /// Gives the client this standing and a new term. A new waiter goes to the end, and a gap in the queue is closed.
    fn set(&mut self, client: usize, standing: Standing) {
        let Record { standings, places, .. } = &mut self.record;
        let (old, end) = (at(places, client), places.iter().flatten().count());
        let waits = matches!(standing, Standing::Resting | Standing::Called);
        update(places, client, |place| *place = waits.then(|| old.unwrap_or(end)));
        if let Some(gap) = old.filter(|_| !waits) {
            places.iter_mut().flatten().for_each(|place| *place -= usize::from(*place > gap));
        }
        update(standings, client, |own| *own = standing);
        update(&mut self.starts, client, |starts| *starts = true);
    }
}

impl State {
    fn is_dead(&self, client: usize) -> bool {
        at(&self.clients, client).is_dead
    }

    fn has_ended(&self, watcher: usize, client: usize) -> bool {
        at(&at(&self.clients, watcher).watch, client) == Some(0)
    }

    /// The record without the holders whose terms have ended for this client.
    fn draft(&self, by: usize) -> Write {
        let mut draft = Write { by, record: self.record, starts: [false; CLIENTS] };
        for holder in (0..CLIENTS).filter(|it| self.record.holds(*it) && self.has_ended(by, *it)) {
            draft.set(holder, Standing::Absent);
        }
        draft
    }

    fn term(&self, client: usize) -> Option<u8> {
        match self.record.standing(client) {
            Standing::Absent => None,
            Standing::Resting => Some(REST),
            Standing::Called => Some(ANSWER_LIMIT),
            Standing::Holding => Some(TTL),
        }
    }

    fn look(&mut self, client: usize) {
        let mut own = Client { has_seen_version: true, ..at(&self.clients, client) };
        for (other, left) in own.watch.iter_mut().enumerate().filter(|(other, _)| *other != client)
        {
            *left = left.or(self.term(other));
        }
        update(&mut self.clients, client, |old| *old = own);
    }

    fn tick(&mut self) {
        for client in 0..CLIENTS {
            update(&mut self.left, client, |left| *left = left.saturating_sub(1));
            if !self.record.holds(client) || self.is_dead(client) {
                for own in &mut self.clients {
                    update(&mut own.watch, client, |left| {
                        *left = left.map(|it| it.saturating_sub(1));
                    });
                }
            }
        }
    }

    fn kill(&mut self, client: usize) {
        update(&mut self.clients, client, |own| {
            *own = Client { is_dead: true, ..Client::default() }
        });
    }

    /// Whether the write under way changes somebody's standing in this way, by the waiter itself or by another client.
    fn moves(&self, is_own: bool, (old, new): (Standing, Standing)) -> bool {
        let moves = |write: Write, client| {
            (write.by == client) == is_own
                && (self.record.standing(client), write.record.standing(client)) == (old, new)
        };
        self.under_way.is_some_and(|write| (0..CLIENTS).any(|client| moves(write, client)))
    }
}

impl Queue {
    fn writers(self) -> usize {
        if self == Self::WholeWithTwoWriters { 2 } else { 1 }
    }

    fn rivals(self, client: usize) -> impl Iterator<Item = usize> {
        (0..CLIENTS).filter(move |other| exclude(self.writers(), client, *other))
    }

    fn holders_admit(self, record: &Record, client: usize) -> bool {
        !self.rivals(client).any(|rival| record.holds(rival))
    }

    /// The first waiter that keeps the client out.
    fn blocker(self, record: &Record, client: usize) -> Option<usize> {
        let before = self.rivals(client).filter(|rival| record.is_before(*rival, client));
        before.min_by_key(|rival| record.place(*rival))
    }

    fn fits(self, record: &Record, client: usize) -> bool {
        self.holders_admit(record, client) && self.blocker(record, client).is_none()
    }

    fn call(self, draft: &mut Write, waiter: usize) {
        let standing = draft.record.standing(waiter);
        if standing == Standing::Resting
            || standing == Standing::Called && self == Self::SecondCallRestarts
        {
            draft.set(waiter, Standing::Called);
        }
    }

    /// Each write calls the waiters that fit.
    fn finish(self, mut draft: Write) -> Write {
        for waiter in 0..CLIENTS {
            if self.fits(&draft.record, waiter) {
                self.call(&mut draft, waiter);
            }
        }
        draft
    }

    /// One attempt of a request, which `stays` in the queue or leaves it. `None`: it has nothing to write.
    fn ask(self, state: &State, by: usize, stays: bool) -> Option<Write> {
        let mut draft = state.draft(by);
        let unchanged = draft.record;
        for waiter in (0..CLIENTS).filter(|waiter| state.has_ended(by, *waiter)) {
            if unchanged.standing(waiter) == Standing::Called || self == Self::EvictionWithoutCall {
                draft.set(waiter, Standing::Absent);
            }
        }
        let (record, has_evicted) = (draft.record, draft.record != unchanged);
        let is_admitted = self.holders_admit(&record, by);
        let ignores_waiters = self == Self::ReadersIgnoreWaiters && by >= self.writers();
        let blocker = self.blocker(&record, by).filter(|_| is_admitted && !ignores_waiters);
        if is_admitted && blocker.is_none() {
            draft.set(by, Standing::Holding);
            draft.record.token += 1;
            return Some(self.finish(draft));
        }
        for waiter in (0..CLIENTS).filter(|it| state.has_ended(by, *it) || self == Self::NoRest) {
            let is_challenged = blocker == Some(waiter) && self != Self::NoChallenge;
            if is_challenged || has_evicted && record.is_before(waiter, by) {
                self.call(&mut draft, waiter);
            }
        }
        let standing = if stays { Standing::Resting } else { Standing::Absent };
        if record.standing(by) != standing {
            draft.set(by, standing);
        }
        Some(self.finish(draft)).filter(|write| write.record != unchanged)
    }

    fn writes_of(self, state: &State, by: usize) -> [Option<Write>; 2] {
        if state.record.holds(by) {
            let (renewal, mut release) = (state.draft(by), state.draft(by));
            release.set(by, Standing::Absent);
            return [renewal, release].map(|draft| Some(self.finish(draft)));
        }
        let (staying, leaving) = (self.ask(state, by, true), self.ask(state, by, false));
        [staying, leaving.filter(|_| leaving != staying)]
    }

    fn arrive(self, state: &mut State, write: Write) {
        state.record = Record { token: 0, ..write.record };
        state.clients.iter_mut().for_each(|own| own.has_seen_version = false);
        for client in (0..CLIENTS).filter(|client| at(&write.starts, *client)) {
            let term = state.record.place(client).and(state.term(client));
            update(&mut state.left, client, |left| *left = term.unwrap_or(0));
            let is_call = state.record.standing(client) == Standing::Called;
            if !(is_call && self == Self::CallKeepsTerm) {
                for own in &mut state.clients {
                    update(&mut own.watch, client, |left| *left = None);
                }
            }
        }
    }

    /// The promise that this write breaks for this client. It is judged by the true times, not by the writer's watch.
    fn fault_of(self, state: &State, write: &Write, client: usize) -> Option<Fault> {
        let (old, new, is_early) = (&state.record, &write.record, at(&state.left, client) > 0);
        let is_passed = |rival| old.is_before(rival, client) && new.place(rival).is_some();
        match (old.standing(client), new.standing(client)) {
            (Standing::Holding, _) => None,
            (_, Standing::Holding) if !self.holders_admit(new, client) => Some(Fault::TwoHolders),
            (_, Standing::Holding) if new.token <= old.token => Some(Fault::Token),
            (_, Standing::Holding) => {
                self.rivals(client).any(is_passed).then_some(Fault::Overtaken)
            }
            _ if client == write.by => None,
            (Standing::Resting, Standing::Absent) => Some(Fault::EvictedEarly),
            (Standing::Called, Standing::Absent) => is_early.then_some(Fault::EvictedEarly),
            (Standing::Resting, Standing::Called) => {
                (is_early && !self.fits(new, client)).then_some(Fault::CalledEarly)
            }
            _ => None,
        }
    }

    /// Whether a waiter would follow its own write with another one, although nothing else has happened.
    fn writes_again(self, state: &State, write: Write) -> bool {
        write.record.place(write.by).is_some() && {
            let mut next = state.clone();
            self.arrive(&mut next, write);
            next.look(write.by);
            self.ask(&next, write.by, true).is_some()
        }
    }

    /// The first live waiter, if no live holder keeps it out.
    fn delayed(self, state: &State) -> Option<usize> {
        let live = (0..CLIENTS).filter(|client| !state.is_dead(*client));
        let (_, first) = live.filter_map(|it| Some((state.record.place(it)?, it))).min()?;
        let is_live_holder = |rival| state.record.holds(rival) && !state.is_dead(rival);
        (!self.rivals(first).any(is_live_holder)).then_some(first)
    }

    fn is_idle(self, state: &State, client: usize) -> bool {
        state.under_way.is_none()
            && at(&state.clients, client).has_seen_version
            && self.ask(state, client, true).is_none()
    }

    fn words(self, old: &Record, write: &Write) -> String {
        let part = |client| {
            let other = name(self.writers(), client).to_lowercase();
            match (client == write.by, old.standing(client), write.record.standing(client)) {
                (true, Standing::Holding, Standing::Holding) => Some("renews".to_owned()),
                _ if !at(&write.starts, client) => None,
                (true, Standing::Holding, _) => Some("releases".to_owned()),
                (true, _, Standing::Holding) => Some("takes the lock".to_owned()),
                (true, Standing::Absent, _) => Some("joins the queue".to_owned()),
                (true, _, Standing::Absent) => Some("leaves the queue".to_owned()),
                (true, ..) => Some("answers its call".to_owned()),
                (false, Standing::Holding, _) => Some(format!("removes the lease of {other}")),
                (false, _, Standing::Absent) => Some(format!("evicts {other}")),
                (false, ..) => Some(format!("calls {other}")),
            }
        };
        (0..CLIENTS).filter_map(part).collect::<Vec<_>>().join(" and ")
    }
}

impl Rules for Queue {
    type State = State;
    type Step = Step;

    fn bounds(&self) -> String {
        format!(
            "{CLIENTS} clients, {} of them exclusive; any number of grants, writes and ticks; a rest of {REST} \
             ticks and an answer limit of {ANSWER_LIMIT}; any client may be slow, leave, come back or die",
            self.writers()
        )
    }

    fn steps(&self, state: &State) -> Vec<Step> {
        let mut steps = Vec::from_iter(state.under_way.map(|_| Step::Arrive));
        for (client, own) in state.clients.iter().enumerate().filter(|(_, own)| !own.is_dead) {
            if !own.has_seen_version {
                steps.push(Step::Look(client));
            } else if state.under_way.is_none() {
                steps.extend(self.writes_of(state, client).into_iter().flatten().map(Step::Send));
            }
            steps.push(Step::Die(client));
        }
        steps.push(Step::Tick);
        steps
    }

    fn after(&self, state: &State, step: &Step) -> State {
        let (mut next, delayed) = (state.clone(), self.delayed(state));
        match *step {
            Step::Tick => {
                next.delay += u8::from(delayed.is_some_and(|waiter| self.is_idle(state, waiter)));
                next.fault = (next.delay > DELAY_MAX).then_some(Fault::Stuck);
                next.tick();
            }
            Step::Look(client) => next.look(client),
            Step::Send(write) => {
                next.under_way = Some(write);
                next.fault = self.writes_again(state, write).then_some(Fault::WritesAgain);
            }
            Step::Arrive => {
                if let Some(write) = next.under_way.take() {
                    next.fault = (0..CLIENTS).find_map(|it| self.fault_of(state, &write, it));
                    // A client counts as dead only after its last write.
                    if state.is_dead(write.by) {
                        next.delay = 0;
                    }
                    self.arrive(&mut next, write);
                }
            }
            Step::Die(client) => next.kill(client),
        }
        if next.delay > 0 && self.delayed(&next) != delayed {
            next.delay = 0;
        }
        next
    }

    fn tell(&self, before: &State, step: &Step) -> String {
        let name = |client| name(self.writers(), client);
        match *step {
            Step::Tick => "A tick passes.".to_owned(),
            Step::Look(client) => format!("{} looks at the record.", name(client)),
            Step::Send(write) => {
                let words = self.words(&before.record, &write);
                format!("{} sends a write that {words}.", name(write.by))
            }
            Step::Arrive => "The write arrives.".to_owned(),
            Step::Die(client) => format!("{} dies.", name(client)),
        }
    }

    fn violation(state: &State) -> Option<String> {
        let sentence = match state.fault? {
            Fault::TwoHolders => "Two clients that exclude each other now hold the lock.",
            Fault::Token => "The token has not risen.",
            Fault::Overtaken => "A client has entered past a waiter that excludes it.",
            Fault::EvictedEarly => {
                "A waiter was evicted that has not ignored a call for its whole limit."
            }
            Fault::CalledEarly => {
                "A waiter that does not fit was called during its rest, so calls and answers never pause."
            }
            Fault::WritesAgain => {
                "That client will write again at once, although nothing else happens."
            }
            Fault::Stuck => {
                "The dead have kept out a live waiter for longer than their terms allow."
            }
        };
        Some(sentence.to_owned())
    }

    fn cases(&self) -> Vec<Property<Question<Self>>> {
        use Standing::{Absent, Called, Holding, Resting};
        let mut cases = vec![
            Property::sometimes("a called waiter enters", |_, state: &State| {
                state.moves(true, (Called, Holding))
            }),
            Property::sometimes("a waiter leaves", |_, state: &State| {
                state.moves(true, (Resting, Absent))
            }),
            Property::sometimes("a release calls a waiter", |_, state: &State| {
                state.moves(true, (Holding, Absent)) && state.moves(false, (Resting, Called))
            }),
            Property::sometimes("a waiter evicts another and enters", |_, state: &State| {
                state.moves(false, (Called, Absent)) && state.moves(true, (Resting, Holding))
            }),
            Property::sometimes("a slow waiter that lives is evicted", |_, state: &State| {
                state.moves(false, (Called, Absent)) && !(0..CLIENTS).any(|it| state.is_dead(it))
            }),
            Property::sometimes(
                "a waiter evicts one dead waiter and calls the next",
                |_, state: &State| {
                    state.moves(false, (Called, Absent))
                        && state.moves(false, (Resting, Called))
                        && state.clients.iter().filter(|own| own.is_dead).count() == 2
                },
            ),
            Property::sometimes("the dead cause the longest delay", |_, state: &State| {
                state.delay == DELAY_MAX
            }),
        ];
        // A waiter that does not fit is called by a reader, while another reader holds.
        if CLIENTS - self.writers() > 1 {
            cases.extend([
                Property::sometimes("a called waiter answers", |_, state: &State| {
                    state.moves(true, (Called, Resting))
                }),
                Property::sometimes(
                    "a reader evicts the dead writer behind a lasting reader",
                    |_, state: &State| {
                        state.is_dead(0)
                            && state.record.holds(1)
                            && !state.is_dead(1)
                            && state.moves(false, (Called, Absent))
                            && state.moves(true, (Resting, Holding))
                    },
                ),
            ]);
        }
        cases
    }
}
