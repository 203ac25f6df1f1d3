//! Turns Jepsen's events into ours. The place of an event in its file is its time.

use std::collections::{BTreeSet, HashMap};

use cerrojo_lab::history::{Answer, Ask, Event, Nanos, Op, Outcome, Value};

use crate::jepsen::Entry;

/// The models of `verdicts.tsv`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Model {
    /// A lock without a TTL.
    Mutex,
    /// Starts at 0. A read of `nil` fits any value.
    KnossosRegister,
    /// Starts at `nil`. A failed compare-and-set says that the value was another.
    EtcdRegister,
    /// A text for each key, empty at the start.
    Texts,
}

impl Model {
    pub(crate) fn named(name: &str) -> Result<Self, String> {
        match name {
            "mutex (free at start)" => Ok(Self::Mutex),
            "cas-register init 0" => Ok(Self::KnossosRegister),
            "cas-register init nil, failed cas constrains" => Ok(Self::EtcdRegister),
            r#"kv get/put/append, partition by key, init """# => Ok(Self::Texts),
            _ => Err(format!("unknown model: {name}")),
        }
    }

    fn first_value(self) -> Option<&'static str> {
        match self {
            Self::Mutex => None,
            Self::KnossosRegister => Some("0"),
            Self::EtcdRegister => Some("nil"),
            Self::Texts => Some(""),
        }
    }

    /// `None`: the call did not happen. That is what `:fail` means, and it says more than our `refused`.
    fn outcome(self, end: &Entry<'_>) -> Option<Outcome> {
        match (self, end.kind, end.function) {
            (Self::KnossosRegister, ":ok", ":read") if end.values == ["nil"] => None,
            (Self::EtcdRegister, ":fail", ":cas") => Some(Outcome::Conflict),
            (_, ":fail", _) => None,
            (_, ":ok", _) => Some(Outcome::Ok),
            _ => Some(Outcome::Unknown),
        }
    }
}

/// The time of the event at this place. The first values are written at 0.
pub(crate) fn time_of(place: u64) -> Nanos {
    place + 1
}

pub(crate) fn events(model: Model, entries: &[Entry<'_>]) -> Result<Vec<Event>, String> {
    let (mut events, mut owners) = (first_writes(model, entries), Owners::new());
    for (id, start, end) in calls(entries)? {
        let outcome = end.map_or(Some(Outcome::Unknown), |(_, end)| model.outcome(end));
        let Some(outcome) = outcome else { continue };
        let ask = ask(id, start, &mut owners)?;
        let answer = end.map(|(place, end)| {
            let value = value(end.values.first()).filter(|_| ask.op == Op::Read);
            let (at_ns, client) = (time_of(place), ask.client.clone());
            Answer { at_ns, client, id, outcome, value, ..Answer::default() }
        });
        events.push(Event::Ask(ask));
        events.extend(answer.map(Event::Answer));
    }
    Ok(events)
}

/// An invocation and its completion, each after its place.
type Call<'a> = (u64, &'a Entry<'a>, Option<(u64, &'a Entry<'a>)>);

/// The latest acquisition of each process.
type Owners<'a> = HashMap<&'a str, u64>;

fn calls<'a>(entries: &'a [Entry<'a>]) -> Result<Vec<Call<'a>>, String> {
    let (mut calls, mut open) = (Vec::<Call<'a>>::new(), HashMap::new());
    for (place, entry) in (0..).zip(entries).filter(|(_, entry)| entry.process != ":nemesis") {
        if entry.kind == ":invoke" {
            open.insert(entry.process, calls.len());
            calls.push((place, entry, None));
        } else {
            let call = open.remove(entry.process).and_then(|at| calls.get_mut(at));
            call.ok_or_else(|| format!("no invocation for {entry:?}"))?.2 = Some((place, entry));
        }
    }
    Ok(calls)
}

fn ask<'a>(id: u64, entry: &Entry<'a>, owners: &mut Owners<'a>) -> Result<Ask, String> {
    let (at_ns, client) = (time_of(id), entry.process.to_owned());
    let base = Ask { at_ns, client, id, name: name(entry).to_owned(), ..Ask::default() };
    let (first, last) = (value(entry.values.first()), value(entry.values.last()));
    if entry.function == ":acquire" {
        owners.insert(entry.process, id);
    }
    let owner = owners.get(entry.process).map(u64::to_string);
    Ok(match entry.function {
        ":acquire" => Ask { op: Op::Acquire, owner, ..base },
        ":release" => Ask { op: Op::Release, owner, ..base },
        ":read" | ":get" => Ask { op: Op::Read, ..base },
        ":write" | ":put" => Ask { op: Op::Write, value: last, ..base },
        ":cas" => Ask { op: Op::Write, replaces: first, value: last, ..base },
        ":append" => Ask { op: Op::Append, value: last, ..base },
        other => return Err(format!("unknown function: {other}")),
    })
}

fn first_writes(model: Model, entries: &[Entry<'_>]) -> Vec<Event> {
    let Some(first) = model.first_value() else { return Vec::new() };
    let write = |name: &str| {
        let (name, value) = (name.to_owned(), value(Some(&first)));
        let ask = Ask { op: Op::Write, name, value, ..Ask::default() };
        [Event::Ask(ask), Event::Answer(Answer { outcome: Outcome::Ok, ..Answer::default() })]
    };
    entries.iter().map(name).collect::<BTreeSet<_>>().into_iter().flat_map(write).collect()
}

fn name<'a>(entry: &Entry<'a>) -> &'a str {
    entry.key.unwrap_or("the only one")
}

fn value(text: Option<&&str>) -> Option<Value> {
    text.map(|text| Value((*text).to_owned()))
}
