//! What a torture has shown.

use std::{collections::BTreeMap, path::PathBuf};

use cerrojo::Share;

use super::{messages::UNGUARDED, schedule::FaultKind};
use crate::{
    history::{Call, History, Op},
    judge::{Judgement, LIMIT, Rule, Ruling, judge},
};

/// With fewer turns, or fewer faults of some kind, a run without a finding is "not decided".
pub(crate) const TURNS_MIN: usize = 1000;
pub(crate) const FAULTS_MIN: usize = 20;

#[derive(Debug)]
pub(crate) struct Tortured {
    /// Without the accesses to the unguarded counters.
    pub(crate) history: History,
    pub(crate) judgement: Judgement,
    /// How often a holder wrote its counters.
    pub(crate) turns: usize,
    /// The updates that the unguarded counters lost. No lock promises that there are none.
    pub(crate) unguarded_losses: usize,
    /// The writes that a fence refused.
    pub(crate) stale_writes: usize,
    /// Set in a run with shares.
    pub(crate) sharing: Option<Sharing>,
    /// How often each kind of fault was forced; `None` for one that this store cannot have.
    pub(crate) faults: BTreeMap<FaultKind, Option<usize>>,
    /// Why the workers or the servers did not get to the end.
    pub(crate) failure: Option<Failure>,
    /// The folder with the history and the logs, if it was kept.
    pub(crate) kept: Option<PathBuf>,
}

/// How often the store granted these.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Sharing {
    pub(crate) readers: usize,
    pub(crate) permits: usize,
    pub(crate) downgrades: usize,
}

impl Sharing {
    pub(super) fn of(history: &History) -> Self {
        let asks = || history.calls.iter().filter(|it| it.success().is_some()).map(|it| &it.ask);
        Self {
            readers: asks().filter(|ask| ask.share == Some(Share::Shared)).count(),
            permits: asks().filter(|ask| matches!(ask.share, Some(Share::Permits(_)))).count(),
            downgrades: asks().filter(|ask| ask.op == Op::Downgrade).count(),
        }
    }
}

#[derive(Debug)]
pub(crate) enum Failure {
    /// A worker crashed, or got no lock after the last fault: a broken promise.
    Worker(String),
    /// A server did not do as told.
    Lab(String),
}

impl Tortured {
    pub(super) fn new(
        mut history: History,
        faults: BTreeMap<FaultKind, Option<usize>>,
        failure: Option<Failure>,
    ) -> Self {
        let is_unguarded =
            |call: &mut Call| call.ask.op.is_access() && call.ask.name.starts_with(UNGUARDED);
        let calls = history.calls.extract_if(.., is_unguarded).collect();
        let unguarded = History { calls, ..History::default() };
        let findings = judge(&unguarded, LIMIT).resource.findings;
        Self {
            judgement: judge(&history, LIMIT),
            turns: writes(&unguarded).count(),
            unguarded_losses: findings.iter().filter(|one| one.rule == Rule::LostUpdate).count(),
            stale_writes: writes(&history).filter(|write| write.success().is_none()).count(),
            history,
            faults,
            failure,
            sharing: None,
            kept: None,
        }
    }

    pub(crate) fn ruling(&self) -> Ruling {
        let has_enough = self.turns >= TURNS_MIN
            && self.sharing.is_none_or(|sharing| sharing.readers >= TURNS_MIN)
            && self.faults.values().flatten().all(|count| *count >= FAULTS_MIN);
        self.judgement.ruling().max(match self.failure {
            Some(Failure::Worker(_)) => Ruling::Violated,
            None if has_enough => Ruling::Holds,
            _ => Ruling::NotDecided,
        })
    }
}

fn writes(history: &History) -> impl Iterator<Item = &Call> {
    history.calls.iter().filter(|call| call.ask.op == Op::Write)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::torture::schedule::{ClientFault, ServerFault};

    fn ruling(turns: usize, kills: usize, failure: Option<Failure>) -> Ruling {
        let faults = [
            (FaultKind::Client(ClientFault::Kill), Some(kills)),
            (FaultKind::Server(ServerFault::Kill), None),
        ];
        Tortured { turns, ..Tortured::new(History::default(), faults.into(), failure) }.ruling()
    }

    #[test]
    fn too_few_turns_or_faults_decide_nothing() {
        assert_eq!(ruling(1000, 20, None), Ruling::Holds);
        assert_eq!(ruling(999, 20, None), Ruling::NotDecided);
        assert_eq!(ruling(1000, 19, None), Ruling::NotDecided);
    }

    #[test]
    fn a_run_with_shares_needs_readers() {
        let ruling = |readers| {
            let sharing = Some(Sharing { readers, permits: 0, downgrades: 0 });
            let empty = Tortured::new(History::default(), BTreeMap::new(), None);
            Tortured { turns: 1000, sharing, ..empty }.ruling()
        };
        assert_eq!([999, 1000].map(ruling), [Ruling::NotDecided, Ruling::Holds]);
    }

    #[test]
    fn a_run_that_did_not_end_never_holds() {
        assert_eq!(ruling(1000, 20, Some(Failure::Lab(String::new()))), Ruling::NotDecided);
        assert_eq!(ruling(0, 0, Some(Failure::Worker(String::new()))), Ruling::Violated);
    }
}
