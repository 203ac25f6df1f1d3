//! A case is one way to run a scenario: a kind of lock, a variant, a TTL, and the verdicts that it must get.

use std::{fmt, time::Duration};

use clap::{ValueEnum, builder::PossibleValue};

use super::words::seconds;
use crate::{
    client::{Library, node_redlock},
    history::{Call, History, Op, Outcome},
    judge::{
        Judgement,
        Ruling::{self, Holds, Violated},
    },
    servers::{self, Kind},
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Case {
    pub(crate) lock: Lock,
    /// `None` in a scenario without variants.
    pub(crate) variant: Option<&'static str>,
    /// Whether accesses present their token.
    pub(crate) has_fence: bool,
    pub(crate) expected: Expected,
}

impl Case {
    /// A case without a fence.
    pub(crate) fn new(lock: impl Into<Lock>, expected: Expected) -> Self {
        Self { lock: lock.into(), variant: None, has_fence: false, expected }
    }

    pub(crate) fn variant(self, name: &'static str) -> Self {
        Self { variant: Some(name), ..self }
    }

    /// This case with a fence, if the lock has tokens.
    pub(crate) fn fenced(self) -> Self {
        let fenced = Self { has_fence: true, expected: self.expected.behind_fence(), ..self };
        if self.lock.is_fenced() { fenced } else { self }
    }

    /// This case without a fence, and then with one if the lock has tokens.
    pub(crate) fn both_ways(self) -> impl Iterator<Item = Self> {
        [self].into_iter().chain(self.lock.is_fenced().then(|| self.fenced()))
    }

    pub(crate) fn is(&self, variant: &str) -> bool {
        self.variant == Some(variant)
    }

    /// The options that select this case alone.
    pub(crate) fn options(&self) -> String {
        let variant = self.variant.map(|name| format!(" --variant {name}")).unwrap_or_default();
        format!("--lock {}{variant}{}", self.lock, self.by_fence(" --fence", " --no-fence"))
    }

    pub(crate) fn title(&self, scenario: &str) -> String {
        let variant = self.variant.map(|name| format!(" ({name})")).unwrap_or_default();
        let fence = self.by_fence(", with a fence", ", without a fence");
        format!("{scenario}{variant} on {}{fence}", self.lock)
    }

    /// Chooses a text by whether the case has a fence. It is empty for a lock without tokens.
    fn by_fence(&self, with: &'static str, without: &'static str) -> &'static str {
        match (self.lock.is_fenced(), self.has_fence) {
            (false, _) => "",
            (true, true) => with,
            (true, false) => without,
        }
    }
}

/// Cerrojo's lock on each store, and the other locks that are shown beside it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Lock {
    Ours(Kind),
    NodeRedlock,
    EtcdLockApi,
    PgAdvisory,
}

impl Lock {
    pub(crate) fn is_fenced(self) -> bool {
        matches!(self, Self::Ours(kind) if kind.is_fenced())
    }

    /// The kind of store that this lock runs on.
    pub(crate) fn kind(self) -> Kind {
        match self {
            Self::Ours(kind) => kind,
            Self::NodeRedlock => Kind::Redlock,
            Self::EtcdLockApi => Kind::Etcd,
            Self::PgAdvisory => Kind::Postgres,
        }
    }

    pub(super) fn library(self) -> Library {
        match self {
            Self::Ours(_) => Library::Cerrojo,
            Self::NodeRedlock => Library::NodeRedlock,
            Self::EtcdLockApi => Library::EtcdLockApi,
            Self::PgAdvisory => Library::PgAdvisory,
        }
    }

    /// What to install first; `None` if all is there.
    pub(super) fn missing(self) -> Option<String> {
        let library = || (self == Self::NodeRedlock).then(node_redlock::missing).flatten();
        servers::missing(self.kind()).or_else(library)
    }
}

impl From<Kind> for Lock {
    fn from(kind: Kind) -> Self {
        Self::Ours(kind)
    }
}

impl fmt::Display for Lock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.to_possible_value().as_ref().map_or("", PossibleValue::get_name))
    }
}

impl ValueEnum for Lock {
    fn value_variants<'a>() -> &'a [Self] {
        &[
            Self::Ours(Kind::Local),
            Self::Ours(Kind::Postgres),
            Self::Ours(Kind::MySql),
            Self::Ours(Kind::Etcd),
            Self::Ours(Kind::ZooKeeper),
            Self::Ours(Kind::Kubernetes),
            Self::Ours(Kind::Redis),
            Self::Ours(Kind::Redlock),
            Self::NodeRedlock,
            Self::EtcdLockApi,
            Self::PgAdvisory,
        ]
    }

    fn to_possible_value(&self) -> Option<PossibleValue> {
        let other = |name, help| Some(PossibleValue::new(name).help(help));
        match self {
            Self::Ours(kind) => kind.to_possible_value(),
            Self::NodeRedlock => other("node-redlock", "Not Cerrojo: the npm package redlock"),
            Self::EtcdLockApi => other("etcd-lock-api", "Not Cerrojo: etcd's own Lock call"),
            Self::PgAdvisory => other("pg-advisory", "Not Cerrojo: PostgreSQL's advisory lock"),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Expected {
    /// Service, belief and resource.
    rulings: [Ruling; 3],
    /// The resource holds only because the fence refuses a write.
    needs_fence: bool,
}

/// Something that a case must observe, since the verdicts would also hold if nothing had happened.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Fact {
    pub(crate) text: String,
    pub(crate) is_so: bool,
}

impl Expected {
    pub(crate) const SAFE: Self = Self { rulings: [Holds; 3], needs_fence: false };
    /// The lock keeps its promises, but a former holder writes.
    pub(crate) const LATE_WRITE: Self = Self { rulings: [Holds, Holds, Violated], ..Self::SAFE };
    pub(crate) const TWO_HOLDERS: Self = Self { rulings: [Violated; 3], ..Self::SAFE };

    /// A fence changes only the verdict on the resource.
    fn behind_fence(self) -> Self {
        let [service, belief, resource] = self.rulings;
        Self { rulings: [service, belief, Holds], needs_fence: resource == Violated }
    }

    /// The fact that the fence refused one write, if the expected verdicts depend on it.
    pub(crate) fn fence_fact(self, history: &History) -> Option<Fact> {
        let is_refused =
            |call: &&Call| call.ask.op.is_access() && call.outcome() == Outcome::Refused;
        let refused = history.calls.iter().filter(is_refused).map(|call| call.ask.op);
        let is_so = refused.eq([Op::Write]);
        self.needs_fence.then(|| Fact { text: "the fence refused one write".to_owned(), is_so })
    }

    /// One phrase for each verdict and each fact that is not as expected.
    pub(crate) fn differences(self, judgement: &Judgement, facts: &[Fact]) -> Vec<String> {
        let pairs = judgement.verdicts().into_iter().zip(self.rulings);
        let verdicts = pairs.filter_map(|((name, verdict), wanted)| {
            let ruling = verdict.ruling();
            (ruling != wanted).then(|| format!("{name}: expected `{wanted}`, got `{ruling}`"))
        });
        let facts = facts.iter().filter(|fact| !fact.is_so);
        verdicts.chain(facts.map(|fact| format!("it is not so that {}", fact.text))).collect()
    }
}

impl fmt::Display for Expected {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [service, belief, resource] = self.rulings;
        write!(f, "service {service}, belief {belief}, resource {resource}")
    }
}

/// The TTL of a lease that must end.
pub(crate) const SHORT_TTL: Duration = Duration::from_secs(1);

/// The TTL of a lease that must last. It is the library's default, and the longest that `--ttl` takes.
pub(crate) const LONG_TTL: Duration = Duration::from_secs(30);

pub(super) fn scale(ttl: Duration) -> String {
    let (short, long) = (seconds(ttl), seconds(LONG_TTL));
    if ttl == LONG_TTL {
        return format!("Times are not scaled: the TTL is {long}.");
    }
    format!(
        "Times are scaled down: the TTL of {short} stands for {long}. A lease that need not end may be longer."
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::judge::{Finding, Rule, Verdict};

    fn holds() -> Verdict {
        Verdict { judged: 2, ..Verdict::default() }
    }

    fn violated() -> Verdict {
        let (name, text, clients, lines) = (String::new(), String::new(), vec![], vec![]);
        let rule = Rule::LostUpdate;
        let finding = Finding { rule, name, at_ns: 0, until_ns: 0, clients, lines, text };
        Verdict { findings: vec![finding], ..holds() }
    }

    fn differences(expected: Expected, resource: Verdict, facts: &[Fact]) -> Vec<String> {
        expected.differences(&Judgement { service: holds(), belief: holds(), resource }, facts)
    }

    #[test]
    fn a_safe_case_that_is_violated_differs() {
        assert!(differences(Expected::SAFE, holds(), &[]).is_empty());
        let found = differences(Expected::SAFE, violated(), &[]);
        assert_eq!(found, ["resource: expected `holds`, got `violated`"]);
    }

    #[test]
    fn an_unsafe_case_that_is_not_violated_differs() {
        assert!(differences(Expected::LATE_WRITE, violated(), &[]).is_empty());
        let found = differences(Expected::LATE_WRITE, holds(), &[]);
        assert_eq!(found, ["resource: expected `violated`, got `holds`"]);
        assert_eq!(differences(Expected::TWO_HOLDERS, violated(), &[]).len(), 2);
    }

    #[test]
    fn a_verdict_without_evidence_does_not_hold() {
        let undecided = Verdict { undecided: vec!["counter".to_owned()], ..holds() };
        assert_eq!(differences(Expected::SAFE, undecided, &[]).len(), 1);
        assert_eq!(differences(Expected::SAFE, Verdict::default(), &[]).len(), 1);
    }

    #[test]
    fn a_fence_that_had_nothing_to_refuse_proves_nothing() {
        let (expected, empty) = (Expected::LATE_WRITE.behind_fence(), History::default());
        let found = differences(expected, holds(), &[expected.fence_fact(&empty).unwrap()]);
        assert_eq!(found, ["it is not so that the fence refused one write"]);
        assert_eq!(Expected::SAFE.behind_fence().fence_fact(&empty), None);
    }
}
