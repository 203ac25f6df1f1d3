//! What each owner takes of a lock, which holds exclude each other, and how many permits are certainly taken at one time.
//!
//! The judge has its own rule of which holds fit together. It does not call the library's `Load`, which it is meant to check.

use std::collections::{BTreeMap, BTreeSet};

use cerrojo::{Permits, Share};

use super::{
    Finding, Rule,
    intervals::{Windows, grouped},
};
use crate::history::{Call, Nanos, Op, Outcome};

/// What a hold takes of its lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Writer,
    Reader,
    Permits(Permits),
    /// The hold's acquire is not in the history, and others share the lock. Only a writer certainly excludes it.
    Unknown,
}

impl Kind {
    pub(super) fn of(share: Share) -> Self {
        match share {
            Share::Exclusive => Self::Writer,
            Share::Shared => Self::Reader,
            Share::Permits(permits) => Self::Permits(permits),
            _ => Self::Unknown,
        }
    }

    pub(super) fn share(self) -> Share {
        match self {
            Self::Writer | Self::Unknown => Share::Exclusive,
            Self::Reader => Share::Shared,
            Self::Permits(permits) => Share::Permits(permits),
        }
    }

    /// Whether the two never hold together. Permits of one N are counted instead.
    pub(super) fn excludes(self, other: Self) -> bool {
        match (self, other) {
            (Self::Permits(one), Self::Permits(other)) => one.total() != other.total(),
            _ => self.is_ordered_with(other),
        }
    }

    /// Whether the later of two such grants must have the greater token.
    pub(super) fn is_ordered_with(self, other: Self) -> bool {
        matches!(
            (self, other),
            (Self::Writer, _)
                | (_, Self::Writer)
                | (Self::Reader, Self::Permits(_))
                | (Self::Permits(_), Self::Reader)
        )
    }

    /// Words to follow "the lock" or "the lease", with their space.
    pub(super) fn told(self) -> String {
        match self {
            Self::Writer | Self::Unknown => String::new(),
            Self::Reader => " as a reader".to_owned(),
            Self::Permits(it) => format!(" with {} of {} permits", it.taken(), it.total()),
        }
    }
}

/// What one lease takes in the course of time.
#[derive(Clone, Copy, Debug)]
pub(super) struct Part {
    /// The share that was granted.
    pub(super) kind: Kind,
    /// From when a writer may be a reader; [`Nanos::MAX`] for never.
    pub(super) downgraded_ns: Nanos,
}

impl Part {
    /// The least share that the lease takes at `at_ns`.
    pub(super) fn at(self, at_ns: Nanos) -> Kind {
        if self.is_downgraded() && at_ns >= self.downgraded_ns { Kind::Reader } else { self.kind }
    }

    /// What the lease takes if it continues from `at_ns` without a new grant.
    pub(super) fn continued_at(self, at_ns: Nanos) -> Self {
        match self.at(at_ns) {
            kind if kind == self.kind => self,
            kind => Self { kind, downgraded_ns: Nanos::MAX },
        }
    }

    pub(super) fn is_downgraded(self) -> bool {
        self.downgraded_ns != Nanos::MAX
    }
}

/// The shares that the calls of one lock name.
#[derive(Debug, Default)]
pub(super) struct Shares<'a> {
    /// Whether any call speaks of a reader or of permits. If not, all owners are writers, and the maps are empty.
    are_used: bool,
    /// By owner: what it has taken, and since when. It has several entries only if it acquires again.
    kinds: BTreeMap<&'a str, Vec<(Nanos, Kind)>>,
    /// By owner. A downgrade counts whatever its answer was: a driver may have sent it twice.
    downgrades: BTreeMap<&'a str, Windows>,
}

impl<'a> Shares<'a> {
    pub(super) fn new(calls: &[&'a Call]) -> Self {
        if !calls.iter().any(|call| call.shares()) {
            return Self::default();
        }
        let downgrades = calls.iter().copied().filter(|call| call.ask.op == Op::Downgrade);
        let downgrades = grouped(downgrades.filter_map(|call| Some((call.owner()?, window(call)))));
        let mut shares = Self { are_used: true, kinds: BTreeMap::new(), downgrades };
        calls.iter().for_each(|call| shares.add(call));
        shares
    }

    fn add(&mut self, call: &'a Call) {
        let Some(owner) = call.owner() else { return };
        let last = self.kinds.get(owner).and_then(|kinds| kinds.last()).map(|(_, kind)| *kind);
        let kind = Kind::of(call.share().unwrap_or_default());
        let since_ns = match (call.ask.op, call.outcome()) {
            (Op::Acquire, Outcome::Ok) => call.ask.at_ns,
            (Op::Acquire, Outcome::Unknown) if last != Some(kind) => call.ask.at_ns,
            (Op::Renew | Op::Resume, Outcome::Ok) if last.is_none() && call.share().is_some() => 0,
            _ => return,
        };
        self.kinds.entry(owner).or_default().push((since_ns, kind));
    }

    /// The part of the lease that `owner` had asked for by `at_ns`.
    pub(super) fn of(&self, owner: &str, at_ns: Nanos) -> Part {
        let kinds = self.kinds.get(owner).map(Vec::as_slice).unwrap_or_default();
        let asked = kinds.partition_point(|(since_ns, _)| *since_ns <= at_ns);
        let unnamed = (0, if self.are_used { Kind::Unknown } else { Kind::Writer });
        let last = asked.checked_sub(1).and_then(|last| kinds.get(last));
        let (since_ns, kind) = last.copied().unwrap_or(unnamed);
        let downgrades = self.downgrades.get(owner).filter(|_| kind == Kind::Writer);
        Part { kind, downgraded_ns: downgrades.map_or(Nanos::MAX, |all| all.first_start(since_ns)) }
    }

    /// The owners that certainly never shared the lock, if anybody did.
    pub(super) fn writers(&self) -> impl Iterator<Item = &'a str> {
        self.kinds.keys().copied().filter(|owner| self.is_writer(owner))
    }

    /// Whether the owner with the prefix `start` may have shared the lock with others.
    pub(super) fn may_be_a_sharer(&self, start: &str) -> bool {
        let from_there = self.kinds.range(start..).map(|(owner, _)| *owner);
        let mut owners = from_there.take_while(|owner| owner.starts_with(start)).peekable();
        self.are_used && (owners.peek().is_none() || !owners.all(|owner| self.is_writer(owner)))
    }

    fn is_writer(&self, owner: &str) -> bool {
        let mut kinds = self.kinds.get(owner).into_iter().flatten();
        kinds.all(|(_, kind)| *kind == Kind::Writer) && !self.downgrades.contains_key(owner)
    }
}

/// Unlike a release, a downgrade names no state of the lease. So one with an unknown outcome may come at any later time.
fn window(call: &Call) -> (Nanos, Nanos) {
    let known = call.answer.as_ref().filter(|answer| answer.outcome != Outcome::Unknown);
    (call.ask.at_ns, known.map_or(Nanos::MAX, |answer| answer.at_ns))
}

/// For each kind of hold, the item with the latest time. All permits are one kind here.
#[derive(Debug)]
pub(super) struct Latest<T>(Vec<(Kind, Nanos, T)>);

impl<T: Copy> Latest<T> {
    pub(super) fn new() -> Self {
        Self(Vec::new())
    }

    pub(super) fn raise(&mut self, kind: Kind, at_ns: Nanos, item: T) {
        let class = std::mem::discriminant::<Kind>;
        match self.0.iter_mut().find(|(other, ..)| class(other) == class(&kind)) {
            Some((_, latest_ns, _)) if *latest_ns >= at_ns => {}
            Some(latest) => *latest = (kind, at_ns, item),
            None => self.0.push((kind, at_ns, item)),
        }
    }

    /// The items whose time is after `at_ns`.
    pub(super) fn after(&self, at_ns: Nanos) -> impl Iterator<Item = T> {
        self.0.iter().filter(move |(_, latest_ns, _)| *latest_ns > at_ns).map(|(.., item)| *item)
    }
}

/// A finding cites no more of the other holders than this.
const CITED_MAX: usize = 8;

/// A time in which somebody certainly has permits.
#[derive(Clone, Copy, Debug)]
pub(super) struct Taken<'a, K> {
    /// Entries with the same key count once.
    pub(super) key: K,
    pub(super) permits: Permits,
    pub(super) at_ns: Nanos,
    pub(super) until_ns: Nanos,
    pub(super) client: &'a str,
    pub(super) line: Option<usize>,
}

/// One finding for each holder that brings the permits of the lock `name` above their number. `all` are by time.
pub(super) fn excess_permits<'a, K: Copy + Ord>(
    name: &str,
    rule: Rule,
    all: impl Iterator<Item = Taken<'a, K>>,
) -> Vec<Finding> {
    let mut tally = Tally { holders: BTreeMap::new(), ends: BTreeSet::new(), sum: 0 };
    let check = |taken: Taken<'a, K>| {
        let is_excess = tally.add(taken) && tally.sum > u64::from(taken.permits.total());
        is_excess.then(|| tally.finding(name, rule, &taken))
    };
    all.filter(|taken| taken.at_ns < taken.until_ns).filter_map(check).collect()
}

struct Tally<'a, K> {
    holders: BTreeMap<K, Taken<'a, K>>,
    ends: BTreeSet<(Nanos, K)>,
    sum: u64,
}

impl<'a, K: Copy + Ord> Tally<'a, K> {
    /// Counts these permits. Returns false if their holder was counted already, and only stays longer.
    fn add(&mut self, taken: Taken<'a, K>) -> bool {
        let former_ns = self.remove(taken.key).filter(|until_ns| *until_ns >= taken.at_ns);
        while let Some(&(_, key)) = self.ends.first().filter(|(end_ns, _)| *end_ns <= taken.at_ns) {
            self.remove(key);
        }
        let until_ns = taken.until_ns.max(former_ns.unwrap_or_default());
        self.holders.insert(taken.key, Taken { until_ns, ..taken });
        self.ends.insert((until_ns, taken.key));
        self.sum += u64::from(taken.permits.taken());
        former_ns.is_none()
    }

    /// Removes a holder, and returns the time at which its hold ends.
    fn remove(&mut self, key: K) -> Option<Nanos> {
        let gone = self.holders.remove(&key)?;
        self.ends.remove(&(gone.until_ns, key));
        self.sum -= u64::from(gone.permits.taken());
        Some(gone.until_ns)
    }

    fn finding(&self, name: &str, rule: Rule, last: &Taken<'a, K>) -> Finding {
        let others = self.holders.values().filter(|other| other.key != last.key);
        let cited: Vec<_> = others.take(CITED_MAX).chain([last]).collect();
        let (client, taken, total) = (last.client, last.permits.taken(), last.permits.total());
        let rest = self.sum - u64::from(taken);
        let text = match rule {
            Rule::TooManySure => {
                format!(
                    "{client} was sure of {taken} of {total} permits while others were sure of {rest}"
                )
            }
            _ => format!("{client} was granted {taken} of {total} permits while others had {rest}"),
        };
        Finding {
            rule,
            name: name.to_owned(),
            at_ns: last.at_ns,
            until_ns: self.ends.first().map_or(last.until_ns, |(end_ns, _)| *end_ns),
            clients: cited.iter().map(|taken| taken.client.to_owned()).collect(),
            lines: cited.iter().filter_map(|taken| taken.line).collect(),
            text,
        }
    }
}
