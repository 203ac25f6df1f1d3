//! A history in memory, with each answer beside its call, and the parser that builds it and names each invalid line.

use std::{collections::HashMap, fs, path::Path};

use cerrojo::Share;
use serde::{Deserialize, de::DeserializeOwned};

use super::{
    Answer, Ask, Bounds, Delay, Died, Done, Event, Fault, Kept, Nanos, Note, Op, Outcome, Passed,
    Seen, Setback, Start, Step, Sure,
};

/// A history with its [notes](super::Note), which the verdicts on progress and on passed leases need.
#[derive(Clone, Debug, Default, PartialEq)]
#[non_exhaustive]
pub struct Transcript {
    /// All events.
    pub history: History,
    /// The bounds for progress. Without them, progress is not judged.
    pub bounds: Option<Bounds>,
    /// The faults that only delay, by time.
    pub delays: Vec<Delay>,
    /// The leases that went from task to task, by time, each with its line in the file.
    pub passes: Vec<(usize, Passed)>,
    /// What the store said of its leases, each with its line in the file.
    pub seen: Vec<(usize, Seen)>,
    /// What callers were told, each with its line.
    pub setbacks: Vec<(usize, Setback)>,
}

/// All events of a history. Each list is in the order of time.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct History {
    /// What it is about, if it says so.
    pub start: Option<Start>,
    /// The calls to the lock service and to resources, by the time of asking.
    pub calls: Vec<Call>,
    /// When clients became sure, or sure for longer.
    pub sure: Vec<Sure>,
    /// When clients stopped being sure.
    pub done: Vec<Done>,
    /// The deaths of clients.
    pub died: Vec<Died>,
    /// The forced faults.
    pub faults: Vec<Fault>,
    /// What single servers kept.
    pub kept: Vec<Kept>,
    /// The story, for people.
    pub steps: Vec<Step>,
}

/// One call.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Call {
    /// The line of the file that has its `ask`, counted from 1.
    pub line: usize,
    /// What was asked.
    pub ask: Ask,
    /// What came back, if anything did.
    pub answer: Option<Answer>,
}

impl Call {
    /// Without an answer the outcome is unknown.
    #[must_use]
    pub fn outcome(&self) -> Outcome {
        self.answer.as_ref().map_or(Outcome::Unknown, |answer| answer.outcome)
    }

    /// The answer, if the call succeeded.
    #[must_use]
    pub fn success(&self) -> Option<&Answer> {
        self.answer.as_ref().filter(|answer| answer.outcome == Outcome::Ok)
    }

    /// The owner that the call is about: the one of the answer, or else the one that asked.
    #[must_use]
    pub fn owner(&self) -> Option<&str> {
        self.answer
            .as_ref()
            .and_then(|answer| answer.owner.as_deref())
            .or(self.ask.owner.as_deref())
    }

    /// The share that the call names: the one of the answer, or else the one asked for.
    #[must_use]
    pub fn share(&self) -> Option<Share> {
        self.answer.as_ref().and_then(|answer| answer.share).or(self.ask.share)
    }

    /// Whether the call is about a reader or permits.
    #[must_use]
    pub fn shares(&self) -> bool {
        self.ask.op == Op::Downgrade || self.share().is_some_and(|share| !share.is_exclusive())
    }
}

impl History {
    /// Reads a file of JSON lines, in UTF-8, or in UTF-16 with a byte-order mark.
    ///
    /// # Errors
    ///
    /// When it cannot be read, or as [`History::parse`].
    pub fn read(file: &Path) -> Result<Self, BadHistory> {
        Ok(Transcript::read(file)?.history)
    }

    /// Reads JSON lines. Empty lines, CRLF and byte-order marks are ignored. So are [notes](Note), which a [`Transcript`] keeps.
    ///
    /// # Errors
    ///
    /// At the first line that is no event, or as [`History::from_events`].
    pub fn parse(text: &str) -> Result<Self, BadHistory> {
        Ok(Transcript::parse(text)?.history)
    }

    /// Joins each answer to its call. An answer comes after its `ask`; other events may come in any order.
    ///
    /// # Errors
    ///
    /// For an answer without a call, and for an event that lacks a field which its `op` needs.
    pub fn from_events(events: impl IntoIterator<Item = Event>) -> Result<Self, BadHistory> {
        Self::collect((1..).zip(events).collect())
    }

    fn collect(events: Vec<(usize, Event)>) -> Result<Self, BadHistory> {
        let (mut history, mut calls) = (Self::default(), Calls::default());
        for (line, event) in events {
            check_span(&event).map_err(at(line))?;
            match event {
                Event::Ask(ask) => calls.ask(line, ask).map_err(at(line))?,
                Event::Answer(answer) => calls.answer(answer).map_err(at(line))?,
                Event::Start(start) => drop(history.start.get_or_insert(start)),
                Event::Sure(sure) => history.sure.push(sure),
                Event::Done(done) => history.done.push(done),
                Event::Died(died) => history.died.push(died),
                Event::Fault(fault) => history.faults.push(fault),
                Event::Kept(kept) => history.kept.push(kept),
                Event::Step(step) => history.steps.push(step),
            }
        }
        history.calls = calls.all;
        history.sort();
        Ok(history)
    }

    fn sort(&mut self) {
        self.calls.sort_by_key(|call| call.ask.at_ns);
        self.sure.sort_by_key(|sure| sure.at_ns);
        self.done.sort_by_key(|done| done.at_ns);
        self.died.sort_by_key(|died| died.at_ns);
        self.faults.sort_by_key(|fault| fault.at_ns);
        self.kept.sort_by_key(|kept| kept.at_ns);
        self.steps.sort_by_key(|step| step.at_ns);
    }

    /// Whether any call speaks of a reader or of permits.
    #[must_use]
    pub fn has_shares(&self) -> bool {
        self.calls.iter().any(Call::shares)
    }

    /// The time of the first event, from which people count; 0 if there is none.
    #[must_use]
    pub fn origin_ns(&self) -> Nanos {
        let firsts = [
            self.start.as_ref().map(|start| start.at_ns),
            self.calls.first().map(|call| call.ask.at_ns),
            self.sure.first().map(|sure| sure.at_ns),
            self.faults.first().map(|fault| fault.at_ns),
            self.kept.first().map(|kept| kept.at_ns),
            self.steps.first().map(|step| step.at_ns),
        ];
        firsts.into_iter().flatten().min().unwrap_or_default()
    }
}

/// Why a text is not a history.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}{problem}", line.map(|line| format!("line {line}: ")).unwrap_or_default())]
pub struct BadHistory {
    /// The line, counted from 1, if the problem is in one.
    pub line: Option<usize>,
    /// What is wrong, and what to do.
    pub problem: String,
}

impl Transcript {
    /// As [`History::read`].
    ///
    /// # Errors
    ///
    /// When the file cannot be read, or as [`History::parse`].
    pub fn read(file: &Path) -> Result<Self, BadHistory> {
        let bytes = fs::read(file)
            .map_err(|error| BadHistory { line: None, problem: error.to_string() })?;
        Self::parse(&decode(bytes)?)
    }

    /// As [`History::parse`].
    ///
    /// # Errors
    ///
    /// As [`History::parse`].
    pub fn parse(text: &str) -> Result<Self, BadHistory> {
        // Files that were concatenated have a byte-order mark at the start of each part.
        let lines = text.lines().map(|line| line.trim_start_matches('\u{feff}').trim());
        let (mut transcript, mut events) = (Self::default(), Vec::new());
        for (line, text) in (1..).zip(lines).filter(|(_, text)| !text.is_empty()) {
            match object(text) {
                Ok(event) => events.push((line, event)),
                Err(_) if is_note(text) => {
                    object(text).and_then(|note| transcript.add(line, note)).map_err(at(line))?;
                }
                Err(problem) => return Err(at(line)(problem)),
            }
        }
        transcript.delays.sort_by_key(|delay| delay.at_ns);
        transcript.passes.sort_by_key(|(_, passed)| passed.at_ns);
        Ok(Self { history: History::collect(events)?, ..transcript })
    }

    fn add(&mut self, line: usize, note: Note) -> Result<(), String> {
        match note {
            Note::Bounds(_) if self.bounds.is_some() => {
                return Err("a history has one line of `bounds`; remove the others".to_owned());
            }
            Note::Bounds(bounds) if !(1..=100).contains(&bounds.validity_percent) => {
                return Err("`validity_percent` must be from 1 to 100".to_owned());
            }
            Note::Setback(setback) if setback.names.is_empty() => {
                return Err("`names` is empty; list the locks that were asked for".to_owned());
            }
            Note::Bounds(bounds) => self.bounds = Some(bounds),
            Note::Passed(passed) => self.passes.push((line, passed)),
            Note::Seen(seen) if seen.at_ns <= seen.until_ns => self.seen.push((line, seen)),
            Note::Delay(delay) if delay.at_ns <= delay.until_ns => self.delays.push(delay),
            Note::Setback(setback) if setback.at_ns <= setback.until_ns => {
                self.setbacks.push((line, setback));
            }
            Note::Seen(_) | Note::Delay(_) | Note::Setback(_) => return Err(ENDS_FIRST.to_owned()),
        }
        Ok(())
    }
}

fn at(line: usize) -> impl Fn(String) -> BadHistory {
    move |problem| BadHistory { line: Some(line), problem }
}

fn decode(bytes: Vec<u8>) -> Result<String, BadHistory> {
    let wide = |rest: &[u8], unit: fn([u8; 2]) -> u16| {
        let units: Vec<_> = rest.as_chunks().0.iter().copied().map(unit).collect();
        String::from_utf16(&units).ok()
    };
    let text = match bytes.as_slice() {
        [0xff, 0xfe, rest @ ..] => wide(rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => wide(rest, u16::from_be_bytes),
        _ => String::from_utf8(bytes).ok(),
    };
    let problem = "this is not UTF-8 text; save the history as UTF-8".to_owned();
    text.ok_or(BadHistory { line: None, problem })
}

fn is_note(text: &str) -> bool {
    #[derive(Deserialize)]
    struct Line {
        event: String,
    }
    serde_json::from_str(text).is_ok_and(|Line { event }| Note::EVENTS.contains(&event.as_str()))
}

fn object<T: DeserializeOwned>(text: &str) -> Result<T, String> {
    if !text.starts_with('{') {
        return Err("a history has one JSON object on each line; see docs/lab.md#histories".into());
    }
    serde_json::from_str(text).map_err(|error| {
        if error.is_eof() {
            return "the line ends inside its object. Write each object on one line; if the file \
                    was cut short, remove its last line"
                .to_owned();
        }
        error.to_string().replace(" at line 1 column ", " at column ")
    })
}

fn check_span(event: &Event) -> Result<(), String> {
    match event {
        Event::Fault(fault) if fault.until_ns < fault.at_ns => Err(ENDS_FIRST.to_owned()),
        Event::Kept(kept) if kept.until_ns < kept.at_ns => Err(ENDS_FIRST.to_owned()),
        Event::Died(died) if died.until_ns.is_some_and(|until_ns| until_ns < died.at_ns) => {
            Err(ENDS_FIRST.to_owned())
        }
        _ => Ok(()),
    }
}

const ENDS_FIRST: &str = "`until_ns` is before `at_ns`";

#[derive(Default)]
struct Calls {
    all: Vec<Call>,
    /// The places in `all` of the calls without an answer, by client and id.
    open: HashMap<(String, u64), usize>,
}

impl Calls {
    fn ask(&mut self, line: usize, ask: Ask) -> Result<(), String> {
        let missing = match ask.op {
            Op::Write | Op::Append => ask.value.is_none().then_some("value"),
            Op::Read | Op::Break | Op::BreakAtExpiry => None,
            _ => ask.owner.is_none().then_some("owner"),
        };
        if let Some(field) = missing {
            return Err(format!("the op `{}` needs the field `{field}`", ask.op));
        }
        check_share(ask.op, ask.share)?;
        if self.open.insert((ask.client.clone(), ask.id), self.all.len()).is_some() {
            let Ask { client, id, .. } = ask;
            return Err(format!(
                "{client:?} already has an open call with the id {id}; give each process its own name"
            ));
        }
        self.all.push(Call { line, ask, answer: None });
        Ok(())
    }

    fn answer(&mut self, answer: Answer) -> Result<(), String> {
        let place = self.open.remove(&(answer.client.clone(), answer.id));
        let Some(call) = place.and_then(|place| self.all.get_mut(place)) else {
            let Answer { client, id, .. } = answer;
            return Err(format!(
                "{client:?} has no open call with the id {id}; its `ask` must come first"
            ));
        };
        check_answer(call, &answer)?;
        call.answer = Some(answer);
        Ok(())
    }
}

fn check_share(op: Op, share: Option<Share>) -> Result<(), String> {
    if share.is_none() || matches!(op, Op::Acquire | Op::Renew | Op::Resume | Op::Read) {
        return Ok(());
    }
    Err(format!("the op `{op}` has no field `share`; give it to the `acquire`"))
}

fn check_answer(Call { line, ask, .. }: &Call, answer: &Answer) -> Result<(), String> {
    if answer.at_ns < ask.at_ns {
        return Err(format!(
            "the answer is earlier than its call in line {line}; use one monotonic clock"
        ));
    }
    check_share(ask.op, answer.share)?;
    match answer.outcome {
        Outcome::Ok if ask.op == Op::Read && answer.value.is_none() => {
            Err("the answer to a read needs the field `value`, and not null".to_owned())
        }
        Outcome::Conflict if ask.replaces.is_none() => {
            Err(format!("a conflict needs the field `replaces` in its call, line {line}"))
        }
        _ => Ok(()),
    }
}
