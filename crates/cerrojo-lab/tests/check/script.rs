//! Histories of one lock, written in milliseconds.

use cerrojo_lab::{
    history::{Answer, Ask, Died, Done, Event, Fault, History, Op, Outcome, Sure},
    judge::{Judgement, LIMIT, Rule, judge},
};

pub(crate) const MS: u64 = 1_000_000;

/// The TTL of every lease.
pub(crate) const TTL_MS: u64 = 1000;

#[derive(Clone, Default)]
pub(crate) struct Script(pub(crate) Vec<Event>);

impl Script {
    /// `who` is a client and its owner, or `CLIENT/OWNER`.
    pub(crate) fn call(mut self, who: &str, op: Op, ms: [u64; 2], outcome: Outcome) -> Self {
        let ((client, owner), id) = (parts(who), self.0.len() as u64);
        let (name, owner, ttl_ms) = ("job".into(), Some(owner), Some(TTL_MS));
        let ask = Ask {
            at_ns: ms[0] * MS,
            client: client.clone(),
            id,
            op,
            name,
            owner,
            ttl_ms,
            ..Ask::default()
        };
        let answer = Answer { at_ns: ms[1] * MS, client, id, outcome, ..Answer::default() };
        self.0.extend([Event::Ask(ask), Event::Answer(answer)]);
        self
    }

    pub(crate) fn ok(self, who: &str, op: Op, ms: [u64; 2]) -> Self {
        self.call(who, op, ms, Outcome::Ok)
    }

    pub(crate) fn grant(self, who: &str, ms: [u64; 2]) -> Self {
        self.ok(who, Op::Acquire, ms)
    }

    /// A grant of a share such as `shared` or `1/4`.
    pub(crate) fn takes(self, who: &str, share: &str, ms: [u64; 2]) -> Self {
        self.grant(who, ms).sharing(share)
    }

    /// Gives the last call a share.
    pub(crate) fn sharing(self, share: &str) -> Self {
        self.asked(|ask| ask.share = Some(share.parse().unwrap()))
    }

    /// Changes the last question.
    pub(crate) fn asked(mut self, change: impl FnOnce(&mut Ask)) -> Self {
        let [.., Event::Ask(ask), _] = self.0.as_mut_slice() else { panic!("no call") };
        change(ask);
        self
    }

    /// Changes the last answer.
    pub(crate) fn answered(mut self, change: impl FnOnce(&mut Answer)) -> Self {
        let Some(Event::Answer(answer)) = self.0.last_mut() else { panic!("no answer") };
        change(answer);
        self
    }

    pub(crate) fn token(self, token: u64) -> Self {
        self.answered(|answer| answer.token = Some(token))
    }

    pub(crate) fn sure(self, who: &str, ms: [u64; 2]) -> Self {
        let (client, owner) = parts(who);
        let (at_ns, until_ns) = (ms[0] * MS, Some(ms[1] * MS));
        self.with(Event::Sure(Sure { at_ns, client, name: "job".into(), owner, until_ns }))
    }

    pub(crate) fn done(self, who: &str, ms: u64) -> Self {
        let (client, owner) = parts(who);
        self.with(Event::Done(Done { at_ns: ms * MS, client, name: "job".into(), owner }))
    }

    pub(crate) fn died(self, client: &str, ms: u64) -> Self {
        self.with(Event::Died(Died { at_ns: ms * MS, until_ns: None, client: client.into() }))
    }

    pub(crate) fn loss(self, ms: [u64; 2]) -> Self {
        let (at_ns, until_ns) = (ms[0] * MS, ms[1] * MS);
        self.with(Event::Fault(Fault { at_ns, until_ns, loses_leases: true, ..Fault::default() }))
    }

    /// Takes the last answer away.
    pub(crate) fn unanswered(mut self) -> Self {
        self.0.pop();
        self
    }

    pub(crate) fn judged(&self, limit: u64) -> Judgement {
        judge(&History::from_events(self.0.clone()).unwrap(), limit)
    }

    /// The rules that the history breaks.
    pub(crate) fn broken(&self) -> Vec<Rule> {
        let Judgement { service, belief, .. } = self.judged(LIMIT);
        assert!(service.undecided.is_empty() && service.judged + belief.judged > 0);
        service.findings.iter().chain(&belief.findings).map(|finding| finding.rule).collect()
    }

    pub(crate) fn lines(&self) -> String {
        self.0.iter().map(|event| serde_json::to_string(event).unwrap() + "\n").collect()
    }

    pub(crate) fn with(mut self, event: Event) -> Self {
        self.0.push(event);
        self
    }
}

fn parts(who: &str) -> (String, String) {
    let (client, owner) = who.split_once('/').unwrap_or((who, who));
    (client.into(), owner.into())
}
