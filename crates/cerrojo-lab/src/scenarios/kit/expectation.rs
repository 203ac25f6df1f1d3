//! What a case must show, and the comparison with what it showed.

use std::fmt;

use crate::{
    history::{Call, History, Op, Outcome},
    judge::{
        Judgement,
        Ruling::{self, Holds, Violated},
    },
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Expected {
    /// Service, belief and resource.
    rulings: [Ruling; 3],
    /// The resource holds only because the fence refuses a write.
    needs_fence: bool,
}

/// Something that must be so, since the verdicts could also hold if nothing had happened.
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
    pub(super) fn behind_fence(self) -> Self {
        let [service, belief, resource] = self.rulings;
        Self { rulings: [service, belief, Holds], needs_fence: resource == Violated }
    }

    /// The fact that follows from the expectation itself.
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
