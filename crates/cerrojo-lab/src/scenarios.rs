//! Scenarios: faults that are forced on real servers, step by step, each with the verdicts that it must get.
//!
//! Each scenario has a file. This one lists them in the order in which they run, and selects their cases.

mod clock_jump;
mod crash_before_fsync;
mod dead_waiter;
mod failover;
mod harness;
mod late_write;
mod leader_loss;
mod partition;
mod pause;
mod pooled_advisory_lock;
mod reply_after_pause;
mod runner;
mod split_brain;

use harness::listed;
pub(crate) use harness::{Case, Lock, Scenario};
pub(crate) use runner::{Ending, Played, Runner, summarize};

pub(crate) static SCENARIOS: [Scenario; 10] = [
    pause::SCENARIO,
    late_write::SCENARIO,
    clock_jump::SCENARIO,
    reply_after_pause::SCENARIO,
    crash_before_fsync::SCENARIO,
    failover::SCENARIO,
    partition::SCENARIO,
    leader_loss::SCENARIO,
    dead_waiter::SCENARIO,
    pooled_advisory_lock::SCENARIO,
];

/// Which cases the command line asks for. A field that is `None` accepts all cases.
#[derive(Clone, Debug, Default)]
pub(crate) struct Filter {
    pub(crate) lock: Option<Lock>,
    pub(crate) variant: Option<String>,
    pub(crate) has_fence: Option<bool>,
}

type Entry = (&'static Scenario, Case);

impl Filter {
    /// The matching cases. If there are none, the error says which options would apply.
    pub(crate) fn select(&self, scenarios: &'static [Scenario]) -> Result<Vec<Entry>, String> {
        let entries = |scenario: &'static Scenario| {
            (scenario.cases)().into_iter().map(move |case| (scenario, case))
        };
        let mut all: Vec<_> = scenarios.iter().flat_map(entries).collect();
        let mut subject = match scenarios {
            [one] => one.name.to_owned(),
            _ => "the lab".to_owned(),
        };
        if let Some(lock) = self.lock {
            all = with_lock(&all, lock, &subject)?;
            subject = format!("{subject} on {lock}");
        }
        if let Some(variant) = &self.variant {
            all = with_variant(&all, variant, &subject)?;
        }
        match self.has_fence {
            Some(has_fence) => self.with_fence(&all, has_fence, scenarios),
            None => Ok(all),
        }
    }

    fn with_fence(
        &self,
        all: &[Entry],
        has_fence: bool,
        scenarios: &[Scenario],
    ) -> Result<Vec<Entry>, String> {
        let (option, other) =
            if has_fence { ("--fence", "--no-fence") } else { ("--no-fence", "--fence") };
        matching(all, |case| case.has_fence == has_fence).ok_or_else(|| {
            let cases = scenarios.iter().flat_map(|scenario| (scenario.cases)());
            let locks = distinct(cases.filter(|case| case.has_fence).map(|case| case.lock));
            match self.lock.filter(|lock| !lock.is_fenced()) {
                Some(lock) if !locks.is_empty() => format!(
                    "{lock} gives no fencing token, so there is no fence: leave out --fence, or use --lock {}",
                    listed(locks, "or")
                ),
                _ => format!("these cases run only with {other}: leave out {option}"),
            }
        })
    }
}

fn with_lock(all: &[Entry], lock: Lock, subject: &str) -> Result<Vec<Entry>, String> {
    matching(all, |case| case.lock == lock).ok_or_else(|| {
        let locks = distinct(all.iter().map(|(_, case)| case.lock));
        format!("{subject} does not apply to {lock}: use --lock {}", listed(locks, "or"))
    })
}

fn with_variant(all: &[Entry], variant: &str, subject: &str) -> Result<Vec<Entry>, String> {
    matching(all, |case| case.is(variant)).ok_or_else(|| {
        let variants = distinct(all.iter().filter_map(|(_, case)| case.variant));
        if variants.is_empty() {
            return format!("{subject} has no variants: leave out --variant");
        }
        format!("{subject} has no variant `{variant}`: use --variant {}", listed(variants, "or"))
    })
}

fn matching(all: &[Entry], is_wanted: impl Fn(&Case) -> bool) -> Option<Vec<Entry>> {
    let found: Vec<_> = all.iter().copied().filter(|(_, case)| is_wanted(case)).collect();
    (!found.is_empty()).then_some(found)
}

/// Each item once, in the order of their first appearance.
pub(crate) fn distinct<T: PartialEq>(items: impl Iterator<Item = T>) -> Vec<T> {
    items.fold(Vec::new(), |mut seen, item| {
        if !seen.contains(&item) {
            seen.push(item);
        }
        seen
    })
}

#[cfg(test)]
mod tests {
    use std::slice;

    use super::*;

    #[test]
    fn each_case_can_be_selected_alone() {
        for (scenario, case) in Filter::default().select(&SCENARIOS).unwrap() {
            let filter = Filter {
                lock: Some(case.lock),
                variant: case.variant.map(str::to_owned),
                has_fence: case.lock.is_fenced().then_some(case.has_fence),
            };
            let selected = filter.select(slice::from_ref(scenario)).unwrap();
            assert_eq!(selected.len(), 1, "{}", case.title(scenario.name));
        }
    }
}
