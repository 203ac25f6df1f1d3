//! A history, split by lock.

use std::collections::{BTreeMap, HashMap};

use super::endings::{Endings, Windows};
use crate::history::{Call, History, Nanos};

/// What a history says of all its locks.
#[derive(Debug)]
pub(super) struct Locks<'a> {
    calls: BTreeMap<&'a str, Vec<&'a Call>>,
    deaths: HashMap<&'a str, Vec<Nanos>>,
    losses: Windows,
}

/// What it says of one.
#[derive(Debug)]
pub(super) struct Lock<'a> {
    pub(super) name: &'a str,
    /// By the time of asking.
    pub(super) calls: &'a [&'a Call],
    pub(super) endings: Endings<'a>,
    deaths: &'a HashMap<&'a str, Vec<Nanos>>,
}

impl<'a> Locks<'a> {
    pub(super) fn of(history: &'a History) -> Self {
        let (mut calls, mut deaths) = (BTreeMap::<_, Vec<_>>::new(), HashMap::<_, Vec<_>>::new());
        for call in history.calls.iter().filter(|call| !call.ask.op.is_access()) {
            calls.entry(call.ask.name.as_str()).or_default().push(call);
        }
        for sure in &history.sure {
            calls.entry(sure.name.as_str()).or_default();
        }
        for died in &history.died {
            deaths.entry(died.client.as_str()).or_default().push(died.at_ns);
        }
        Self { calls, deaths, losses: Windows::of_losses(&history.faults) }
    }

    pub(super) fn each(&self) -> impl Iterator<Item = Lock<'_>> {
        self.calls.iter().map(|(name, calls)| Lock {
            name,
            calls,
            endings: Endings::new(calls, &self.losses),
            deaths: &self.deaths,
        })
    }
}

impl Lock<'_> {
    /// The first death of `client` from `since` on; [`Nanos::MAX`] if there is none.
    pub(super) fn death(&self, client: &str, since: Nanos) -> Nanos {
        let deaths = self.deaths.get(client).map(Vec::as_slice).unwrap_or_default();
        deaths.get(deaths.partition_point(|at| *at < since)).copied().unwrap_or(Nanos::MAX)
    }
}
