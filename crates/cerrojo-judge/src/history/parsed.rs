//! A history in memory, with each answer beside its question.

use cerrojo::Share;

use super::{
    Answer, Ask, Bounds, Delay, Died, Done, Fault, Kept, Nanos, Op, Outcome, Seen, Setback, Start,
    Step, Sure,
};

/// A history with its [notes](super::Note), which the verdict on progress needs.
#[derive(Clone, Debug, Default, PartialEq)]
#[non_exhaustive]
pub struct Transcript {
    /// All events.
    pub history: History,
    /// Without them, progress is not judged.
    pub bounds: Option<Bounds>,
    /// The faults that only delay, by time.
    pub delays: Vec<Delay>,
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
    /// When they stopped being sure.
    pub done: Vec<Done>,
    /// The ends of clients.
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

    /// Whether it speaks of a reader or of permits.
    #[must_use]
    pub fn shares(&self) -> bool {
        self.ask.op == Op::Downgrade || self.share().is_some_and(|share| !share.is_exclusive())
    }
}

impl History {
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
