//! Two writers, and an operator who deletes the record, prunes it and breaks its holder.
//!
//! Versions come from one counter of the whole store. A request may arrive at any later time, twice, or never. The answer to a write
//! tells its client the new version, but only a look gives a floor.
//!
//! The model has no clock. A term may end at any moment, and others take over only after that, as `terms.rs` shows.

use std::collections::BTreeSet;

use stateright::Property;

use super::{LEASE_IS_MISSING, at, name, update};
use crate::models::exploration::{Question, Rules};

const WRITERS: usize = 2;
const OPERATOR: usize = WRITERS;
const VERSIONS_MAX: u8 = 8;

/// The algorithm, or the one rule that it lacks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::models) enum Operator {
    Whole,
    /// A write on a version also passes if the record is missing, as a `PUT` without `uid` does.
    ConditionPassesOnMissing,
    /// The grant itself creates a missing record, with a floor from the store's counter.
    GrantCreates,
    NoFloor,
    /// A token is the floor, whatever the record's last token is.
    OnlyFloor,
    PruneWithoutCondition,
    BrokenLeaseRenews,
    BrokenLeaseIsFree,
    BreakWithoutCondition,
    /// Each try of a break chooses the holder that it finds.
    BreakChoosesAgain,
    /// A break knows its victim by the owner, without the token.
    BreakByOwner,
}

#[derive(Clone, Debug, Default, PartialEq, Hash)]
pub(in crate::models) struct State {
    /// The last version that the store has given.
    counter: u8,
    current: Option<Stored>,
    /// Those that can still take effect, also if a copy has done so.
    requests: BTreeSet<Request>,
    /// The writers, and then the operator.
    clients: [Client; WRITERS + 1],
    /// The holder at the first look of the break.
    victim: Option<Grant>,
    /// The greatest token that a client has relied on.
    greatest_token: u8,
    /// The grant that a break at expiry has hit.
    closed: Option<Grant>,
    fault: Option<Fault>,
}

#[derive(Clone, Copy, Debug, PartialEq, Hash)]
struct Stored {
    version: u8,
    record: Record,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct Record {
    token: u8,
    holder: Option<Grant>,
    is_closing: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct Grant {
    owner: usize,
    token: u8,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Hash)]
struct Client {
    /// The version that it remembers. `None`: it knows of no record.
    seen: Option<Stored>,
    /// By its last look. 0: it has none.
    floor: u8,
    /// The grant that it relies on.
    lease: Option<Grant>,
    /// A deletion or a break "now" has taken its lease, and it may not know yet.
    is_ousted: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(in crate::models) struct Request {
    by: usize,
    kind: Kind,
    /// The version in its condition. `None`: the record must be missing.
    on: Option<u8>,
    /// `None` deletes.
    record: Option<Record>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum Kind {
    Create,
    Grant,
    Renew,
    Release,
    Prune,
    BreakAtExpiry,
    BreakNow,
}

#[derive(Clone, Copy, Debug, PartialEq, Hash)]
enum Fault {
    Token { new: u8, greatest: u8 },
    RenewedAfterBreak,
    BrokeAnother,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(in crate::models) enum Step {
    Look(usize),
    Send(Request),
    Arrive(Request),
    EndTerm(usize),
    Delete,
}

impl State {
    fn client(&self, client: usize) -> Client {
        at(&self.clients, client)
    }

    fn version(&self) -> Option<u8> {
        self.current.map(|stored| stored.version)
    }

    fn holder(&self) -> Option<Grant> {
        self.current?.record.holder
    }

    fn is_valid(&self, grant: Grant) -> bool {
        self.client(grant.owner).lease == Some(grant)
    }

    /// Lets the holder go on relying on a lease that the record is about to lose.
    fn oust(&mut self) {
        if let Some(holder) = self.holder().filter(|holder| self.is_valid(*holder)) {
            update(&mut self.clients, holder.owner, |own| own.is_ousted = true);
        }
    }

    fn end_lease(&mut self, client: usize) {
        update(&mut self.clients, client, |own| (own.lease, own.is_ousted) = (None, false));
    }

    fn arrive(&mut self, Request { by, kind, on, record }: Request) {
        let (old, new) = (self.holder(), record.and_then(|record| record.holder));
        match kind {
            Kind::BreakAtExpiry | Kind::BreakNow if old.is_some() && old != self.victim => {
                self.fault = Some(Fault::BrokeAnother);
            }
            Kind::BreakAtExpiry => self.closed = old,
            Kind::BreakNow => self.oust(),
            Kind::Renew if new == self.closed => self.fault = Some(Fault::RenewedAfterBreak),
            _ => {}
        }
        self.counter += u8::from(record.is_some());
        self.current = record.map(|record| Stored { version: self.counter, record });
        let is_awaited = self.client(by).seen.map(|seen| seen.version) == on;
        if by == OPERATOR || kind == Kind::Create || !is_awaited {
            return;
        }
        update(&mut self.clients, by, |own| {
            *own = Client { seen: self.current, lease: new, is_ousted: false, ..*own };
        });
        if let Some(Grant { token, .. }) = new.filter(|_| kind == Kind::Grant) {
            let greatest = std::mem::replace(&mut self.greatest_token, token);
            self.fault = (token <= greatest).then_some(Fault::Token { new: token, greatest });
        }
    }
}

impl Operator {
    fn look(self, state: &State, client: usize) -> Client {
        let of_missing = (self == Self::GrantCreates).then_some(state.counter);
        let floor = state.version().or(of_missing).map_or(0, |version| version + 1);
        Client { seen: state.current, floor, ..state.client(client) }
    }

    /// What a writer may send, on the version that it remembers.
    fn writes_of(self, state: &State, owner: usize) -> Vec<(Kind, Option<Record>)> {
        let own = state.client(owner);
        let record = own.seen.map(|seen| seen.record).unwrap_or_default();
        if own.floor == 0 {
            return vec![(Kind::Create, Some(record))];
        }
        let is_in_force = |holder: &Grant| {
            state.is_valid(*holder) && !(record.is_closing && self == Self::BrokenLeaseIsFree)
        };
        let token = match self {
            Self::NoFloor => record.token + 1,
            Self::OnlyFloor => own.floor,
            _ => own.floor.max(record.token + 1),
        };
        let granted = Record { token, holder: Some(Grant { owner, token }), is_closing: false };
        let is_own = record.holder.is_some_and(|holder| holder.owner == owner);
        let may_renew = is_own && (!record.is_closing || self == Self::BrokenLeaseRenews);
        let is_releasing =
            state.requests.iter().any(|it| (it.by, it.kind) == (owner, Kind::Release));
        let may_enter =
            own.lease.is_none() && !is_releasing && record.holder.filter(is_in_force).is_none();
        let writes = [
            may_enter.then_some((Kind::Grant, Some(granted))),
            may_renew.then_some((Kind::Renew, Some(record))),
            is_own.then_some((Kind::Release, Some(record.freed()))),
        ];
        writes.into_iter().flatten().collect()
    }

    fn writes_of_operator(self, state: &State) -> Vec<(Kind, Option<Record>)> {
        let Some(Stored { record, .. }) = state.client(OPERATOR).seen else { return Vec::new() };
        let Some(holder) = record.holder else { return vec![(Kind::Prune, None)] };
        let is_meant = state.victim.is_some_and(|victim| match self {
            Self::BreakChoosesAgain => true,
            Self::BreakByOwner => victim.owner == holder.owner,
            _ => victim == holder,
        });
        let closed = Record { is_closing: true, ..record };
        let writes = [
            (is_meant && closed != record).then_some((Kind::BreakAtExpiry, Some(closed))),
            is_meant.then_some((Kind::BreakNow, Some(record.freed()))),
        ];
        writes.into_iter().flatten().collect()
    }

    fn is_unconditional(self, request: &Request) -> bool {
        matches!(
            (self, request.kind),
            (Self::PruneWithoutCondition, Kind::Prune)
                | (Self::BreakWithoutCondition, Kind::BreakNow)
        )
    }

    fn passes(self, state: &State, request: &Request) -> bool {
        request.on == state.version()
            || self.is_unconditional(request)
            || self == Self::ConditionPassesOnMissing && state.current.is_none()
    }

    /// No version comes twice, so other requests need not be kept.
    fn may_pass_later(self, state: &State, request: &Request) -> bool {
        self.passes(state, request)
            || request.on.is_none()
            || self == Self::ConditionPassesOnMissing
    }
}

impl Record {
    fn freed(self) -> Self {
        Self { token: self.token, ..Self::default() }
    }
}

impl Request {
    fn words(self) -> String {
        let what = match self.kind {
            Kind::Create => "creation of a free record".to_owned(),
            Kind::Grant => format!("grant of token {}", self.record.unwrap_or_default().token),
            Kind::Renew => "renewal".to_owned(),
            Kind::Release => "release".to_owned(),
            Kind::Prune => "prune".to_owned(),
            Kind::BreakAtExpiry => "break at expiry".to_owned(),
            Kind::BreakNow => "break \"now\"".to_owned(),
        };
        self.on.map_or_else(|| what.clone(), |version| format!("{what} on version {version}"))
    }
}

impl Rules for Operator {
    type State = State;
    type Step = Step;

    fn bounds(&self) -> String {
        format!(
            "{WRITERS} writers and {VERSIONS_MAX} versions; any number of deletions and prunes, and one break with its \
             retries; any request may arrive late, twice or never"
        )
    }

    fn steps(&self, state: &State) -> Vec<Step> {
        if state.counter == VERSIONS_MAX {
            return Vec::new();
        }
        let mut steps = Vec::new();
        for (by, own) in state.clients.iter().enumerate() {
            let on = own.seen.map(|seen| seen.version);
            let writes = match by {
                OPERATOR => self.writes_of_operator(state),
                _ => self.writes_of(state, by),
            };
            for (kind, record) in writes {
                let request = Request { by, kind, on, record };
                if self.may_pass_later(state, &request) && !state.requests.contains(&request) {
                    steps.push(Step::Send(request));
                }
            }
            steps.extend((self.look(state, by) != *own).then_some(Step::Look(by)));
            steps.extend(own.lease.map(|_| Step::EndTerm(by)));
        }
        let arrivals = state.requests.iter().filter(|request| self.passes(state, request));
        steps.extend(arrivals.copied().map(Step::Arrive));
        steps.extend(state.current.map(|_| Step::Delete));
        steps
    }

    fn after(&self, state: &State, step: &Step) -> State {
        let mut next = state.clone();
        match *step {
            Step::Look(client) => {
                update(&mut next.clients, client, |own| *own = self.look(state, client));
                next.victim = state.victim.or(state.holder().filter(|_| client == OPERATOR));
            }
            Step::Send(request) => {
                if request.kind == Kind::Release {
                    next.end_lease(request.by);
                }
                next.requests.insert(request);
            }
            Step::Arrive(request) => next.arrive(request),
            Step::EndTerm(client) => next.end_lease(client),
            Step::Delete => {
                next.oust();
                next.current = None;
            }
        }
        let mut requests = std::mem::take(&mut next.requests);
        requests.retain(|request| self.may_pass_later(&next, request));
        // A client can do nothing with a version that has gone, so all such memories are one state.
        let is_stale = |own: &Client| own.seen.is_some() && own.seen != next.current;
        for own in next.clients.iter_mut().filter(|own| is_stale(own)) {
            if *self != Self::ConditionPassesOnMissing {
                (own.seen, own.floor) = (None, 0);
            }
        }
        State { requests, ..next }
    }

    fn tell(&self, before: &State, step: &Step) -> String {
        let name = |client| match client {
            OPERATOR => "The operator".to_owned(),
            _ => name(WRITERS, client),
        };
        match *step {
            Step::Look(client) => match before.version() {
                Some(version) => format!("{} reads version {version}.", name(client)),
                None => format!("{} finds no record.", name(client)),
            },
            Step::Send(request) => format!("{} sends a {}.", name(request.by), request.words()),
            Step::Arrive(request) => {
                let result = match request.record {
                    Some(_) => format!("makes version {}", before.counter + 1),
                    None => "deletes the record".to_owned(),
                };
                format!("{}'s {} arrives, and {result}.", name(request.by), request.words())
            }
            Step::EndTerm(client) => format!("{}'s term ends.", name(client)),
            Step::Delete => "Somebody deletes the record.".to_owned(),
        }
    }

    fn violation(state: &State) -> Option<String> {
        let is_robbed =
            |own: &Client| own.lease.is_some() && !own.is_ousted && own.lease != state.holder();
        match state.fault {
            Some(Fault::Token { new, greatest }) => Some(format!(
                "A client now relies on token {new}, after a grant of token {greatest}."
            )),
            Some(Fault::RenewedAfterBreak) => Some("A broken lease was renewed.".to_owned()),
            Some(Fault::BrokeAnother) => {
                Some("The break has hit a grant that came after its first look.".to_owned())
            }
            None => state.clients.iter().any(is_robbed).then(|| LEASE_IS_MISSING.to_owned()),
        }
    }

    fn cases(&self) -> Vec<Property<Question<Self>>> {
        fn has_sent(state: &State, kind: Kind) -> bool {
            state.requests.iter().any(|request| request.kind == kind)
        }
        fn has_successor(state: &State, old: Option<Grant>) -> bool {
            old.zip(state.holder()).is_some_and(|(old, new)| old != new && state.is_valid(new))
        }
        vec![
            Property::sometimes("a deletion gives two holders", |_, state: &State| {
                state.victim.is_none() && (0..WRITERS).all(|it| state.client(it).lease.is_some())
            }),
            Property::sometimes(
                "a grant on a remembered version passes its floor",
                |_, state: &State| {
                    state.clients.iter().any(|own| own.lease.is_some_and(|it| it.token > own.floor))
                },
            ),
            Property::sometimes("a prune races with a grant", |_, state: &State| {
                has_sent(state, Kind::Prune) && has_sent(state, Kind::Grant)
            }),
            Property::sometimes("a break races with a renewal", |_, state: &State| {
                has_sent(state, Kind::BreakAtExpiry) && has_sent(state, Kind::Renew)
            }),
            Property::sometimes(
                "a lease that is broken at expiry is still valid",
                |_, state: &State| {
                    state.closed.is_some_and(|it| state.holder() == Some(it) && state.is_valid(it))
                },
            ),
            Property::sometimes("a holder follows a break at expiry", |_, state: &State| {
                has_successor(state, state.closed)
            }),
            Property::sometimes("a retry of the break finds another holder", |_, state: &State| {
                has_successor(state, state.victim) && state.client(OPERATOR).seen == state.current
            }),
        ]
    }
}
