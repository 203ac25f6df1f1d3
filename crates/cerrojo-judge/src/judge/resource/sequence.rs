//! Finds every lost update among accesses that came one after the other.

use super::access::{Access, Effect, shown};
use crate::judge::verdict::{Finding, Rule};

/// Whether all outcomes are known and no two accesses overlap. Of two that take no time, the order of the file counts.
pub(super) fn is_sequence(accesses: &[Access<'_>]) -> bool {
    let is_instant = |access: &Access<'_>| access.until_ns == Some(access.asked_ns());
    let follows = |first: &Access<'_>, next: &Access<'_>| {
        first.until_ns < Some(next.asked_ns()) || (is_instant(first) && is_instant(next))
    };
    accesses.iter().all(|access| access.until_ns.is_some()) && accesses.is_sorted_by(follows)
}

pub(super) fn lost_updates(accesses: &[Access<'_>]) -> Vec<Finding> {
    let mut current: Option<Current<'_>> = None;
    let check = |access| {
        let finding = current.as_ref().and_then(|current| current.check(access));
        current = Current::after(current.take(), access);
        finding
    };
    accesses.iter().filter_map(check).collect()
}

/// The value, once an access has shown it.
struct Current<'a> {
    value: String,
    /// The access that made it, or first read it.
    source: &'a Access<'a>,
}

impl<'a> Current<'a> {
    /// A wrong read is believed from then on, so that one lost update is one finding.
    fn after(current: Option<Self>, source: &'a Access<'a>) -> Option<Self> {
        match (source.effect, current) {
            (Effect::Read(value), Some(current)) if current.value == value => Some(current),
            (Effect::Read(value) | Effect::Write { value, .. }, _) => {
                Some(Self { value: value.to_owned(), source })
            }
            (Effect::Append(text), current) => Some(Self { value: current?.value + text, source }),
            (Effect::Conflict(_), current) => current,
        }
    }

    fn check(&self, access: &Access<'_>) -> Option<Finding> {
        let but = match access.effect {
            Effect::Read(seen) | Effect::Write { replaces: Some(seen), .. }
                if seen != self.value =>
            {
                format!("the value was {}: {}", shown(&self.value), self.consequence())
            }
            Effect::Conflict(denied) if denied == self.value => self.source.told(),
            _ => return None,
        };
        let text = format!("{}, but {but}", access.told());
        Some(access.finding(Rule::LostUpdate, Some(self.source), text))
    }

    fn consequence(&self) -> String {
        let client = self.source.client();
        match self.source.effect {
            Effect::Read(_) => format!("{client} read that, and nobody has written since"),
            _ => format!("the update by {client} is lost"),
        }
    }
}
