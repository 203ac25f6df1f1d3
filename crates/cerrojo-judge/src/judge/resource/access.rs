//! One access to a resource, and how a finding speaks of it.

use crate::{
    history::{Call, Nanos, Op, Outcome},
    judge::verdict::{Finding, Rule},
};

/// A finding shows no more of a value than this many characters.
const SHOWN_CHARS_MAX: usize = 40;

/// What an access did, or may have done.
#[derive(Clone, Copy, Debug)]
pub(super) enum Effect<'a> {
    Read(&'a str),
    Write {
        value: &'a str,
        replaces: Option<&'a str>,
    },
    Append(&'a str),
    /// The write did nothing, because the resource did not have this value.
    Conflict(&'a str),
}

/// What a fence asks of a read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Reads {
    /// No greater token may have read or written, as for a write.
    Ordered,
    /// No greater token may have written.
    Shared,
}

/// A call that may have changed the resource, or that says something of its value.
#[derive(Clone, Copy, Debug)]
pub(super) struct Access<'a> {
    pub(super) call: &'a Call,
    pub(super) effect: Effect<'a>,
    /// The token that passed the fence. A conflict does not say whether it did.
    pub(super) token: Option<u64>,
    /// Whether it is a read that needs no order with other reads.
    pub(super) is_shared: bool,
    /// `None`: the outcome is unknown.
    pub(super) until_ns: Option<Nanos>,
}

impl<'a> Access<'a> {
    /// `None` for a refused call and for a read without an answer: they prove nothing.
    pub(super) fn of(call: &'a Call, reads: Reads) -> Option<Self> {
        let effect = effect(call)?;
        let token = call.ask.token.filter(|_| call.outcome() != Outcome::Conflict);
        let known = call.answer.as_ref().filter(|answer| answer.outcome != Outcome::Unknown);
        let is_shared = reads == Reads::Shared && call.ask.op == Op::Read;
        Some(Self { call, effect, token, is_shared, until_ns: known.map(|answer| answer.at_ns) })
    }

    pub(super) fn client(&self) -> &'a str {
        &self.call.ask.client
    }

    pub(super) fn asked_ns(&self) -> Nanos {
        self.call.ask.at_ns
    }

    /// The start of a sentence, such as "client-1 wrote 1 in place of 0".
    pub(super) fn told(&self) -> String {
        let did = match self.effect {
            Effect::Read(value) => format!("read {}", shown(value)),
            Effect::Write { value, replaces: None } => format!("wrote {}", shown(value)),
            Effect::Write { value, replaces: Some(old) } => {
                format!("wrote {} in place of {}", shown(value), shown(old))
            }
            Effect::Append(text) => format!("appended {}", shown(text)),
            Effect::Conflict(old) => format!("was told that the value was not {}", shown(old)),
        };
        format!("{} {did}", self.client())
    }

    /// A finding at this access. `earlier` is the access that it contradicts.
    pub(super) fn finding(&self, rule: Rule, earlier: Option<&Self>, text: String) -> Finding {
        let both = || earlier.into_iter().chain([self]);
        let mut clients: Vec<_> = both().map(|access| access.client().to_owned()).collect();
        clients.dedup();
        Finding {
            rule,
            name: self.call.ask.name.clone(),
            at_ns: self.asked_ns(),
            until_ns: self.until_ns.unwrap_or(self.asked_ns()),
            clients,
            lines: both().map(|access| access.call.line).collect(),
            text,
        }
    }
}

fn effect(call: &Call) -> Option<Effect<'_>> {
    let value = call.ask.value.as_ref().map(|value| value.0.as_str());
    let replaces = call.ask.replaces.as_ref().map(|value| value.0.as_str());
    match (call.ask.op, call.outcome()) {
        (_, Outcome::Refused) => None,
        (_, Outcome::Conflict) => replaces.map(Effect::Conflict),
        (Op::Read, _) => Some(Effect::Read(&call.success()?.value.as_ref()?.0)),
        (Op::Write, _) => Some(Effect::Write { value: value?, replaces }),
        (Op::Append, _) => value.map(Effect::Append),
        _ => None,
    }
}

/// A value in a sentence: a number as it is, other text in quotes. Of a long one the end is shown, where appends differ.
pub(super) fn shown(value: &str) -> String {
    if value.parse::<i128>().is_ok() {
        return value.to_owned();
    }
    match value.char_indices().nth_back(SHOWN_CHARS_MAX - 1) {
        Some((cut, _)) if cut > 0 => format!("...{:?}", value.split_at(cut).1),
        _ => format!("{value:?}"),
    }
}
