//! Searches for an order of accesses that overlap, or whose outcomes are unknown.
//!
//! The search does not copy or compare text. A value matters only as the prefix of a text that some access expects, and all
//! other values count as equal. So the search need not try each order of appends that nobody reads.

use std::marker::PhantomData;

use super::access::{Access, Effect};
use crate::judge::search::{Model, Searched, Timed, search};

/// Searches for an order. An index in the result refers to `accesses`.
pub(super) fn search_order(accesses: &[Access<'_>], limit: u64) -> Searched {
    let texts = Texts::of(accesses.iter().filter_map(expected));
    let steps = accesses.iter().map(|access| {
        let change = Change::of(access.effect, &texts);
        let step = Step { token: access.token, is_shared: access.is_shared, change };
        Timed { from_ns: access.asked_ns(), until_ns: access.until_ns, step }
    });
    search(Resource::default(), &steps.collect::<Vec<_>>(), limit)
}

fn expected<'a>(access: &Access<'a>) -> Option<&'a str> {
    match access.effect {
        Effect::Read(value) | Effect::Conflict(value) => Some(value),
        Effect::Write { replaces, .. } => replaces,
        Effect::Append(_) => None,
    }
}

struct Step<'a> {
    token: Option<u64>,
    is_shared: bool,
    change: Change<'a>,
}

enum Change<'a> {
    /// A read counts as a change from a value to itself.
    Set {
        from: Option<Prefix>,
        to: Prefix,
    },
    Append(&'a str, &'a Texts<'a>),
    Deny(Prefix),
}

impl<'a> Change<'a> {
    fn of(effect: Effect<'a>, texts: &'a Texts<'a>) -> Self {
        match effect {
            Effect::Read(value) => {
                let to = texts.name(value);
                Self::Set { from: Some(to), to }
            }
            Effect::Write { value, replaces } => {
                Self::Set { from: replaces.map(|old| texts.name(old)), to: texts.name(value) }
            }
            Effect::Append(text) => Self::Append(text, texts),
            Effect::Conflict(value) => Self::Deny(texts.name(value)),
        }
    }
}

#[derive(Clone, Default, PartialEq, Eq, Hash)]
struct Resource<'a> {
    greatest: u64,
    /// The greatest token, leaving out the reads that need no order among themselves.
    written: u64,
    /// `None` until a read or a write shows it. Until then any answer is believed.
    value: Option<Prefix>,
    steps: PhantomData<Step<'a>>,
}

impl<'a> Model for Resource<'a> {
    type Step = Step<'a>;

    fn after(&self, step: &Step<'a>) -> Option<Self> {
        let least = if step.is_shared { self.written } else { self.greatest };
        if step.token.is_some_and(|token| token < least) {
            return None;
        }
        let greatest = self.greatest.max(step.token.unwrap_or_default());
        let written = step.token.filter(|_| !step.is_shared).unwrap_or(self.written);
        let value = match (&step.change, self.value) {
            (Change::Set { from: Some(from), .. }, Some(value)) if *from != value => return None,
            (Change::Deny(denied), Some(value)) if *denied == value => return None,
            (Change::Set { to, .. }, _) => Some(*to),
            (Change::Append(text, texts), value) => value.map(|value| texts.append(value, text)),
            (Change::Deny(_), value) => value,
        };
        Some(Self { greatest, written, value, steps: PhantomData })
    }
}

/// The texts that accesses expect, sorted.
struct Texts<'a>(Vec<&'a [u8]>);

/// A value, named by the texts that start with it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Prefix {
    first: usize,
    count: usize,
    bytes: usize,
}

impl<'a> Texts<'a> {
    fn of(expected: impl Iterator<Item = &'a str>) -> Self {
        let mut texts: Vec<_> = expected.map(str::as_bytes).collect();
        texts.sort_unstable();
        texts.dedup();
        Self(texts)
    }

    /// An expected text shares its name with no other value.
    fn name(&self, value: &str) -> Prefix {
        self.append(Prefix { first: 0, count: self.0.len(), bytes: 0 }, value)
    }

    fn append(&self, Prefix { first, count, bytes }: Prefix, text: &str) -> Prefix {
        let rest = |whole: &&'a [u8]| whole.get(bytes..).unwrap_or_default();
        let texts = self.0.get(first..first + count).unwrap_or_default();
        let before = texts.partition_point(|whole| rest(whole) < text.as_bytes());
        let from_there = texts.split_at(before).1;
        match from_there.partition_point(|whole| rest(whole).starts_with(text.as_bytes())) {
            0 => Prefix::default(),
            count => Prefix { first: first + before, count, bytes: bytes + text.len() },
        }
    }
}
