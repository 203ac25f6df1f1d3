//! A history, split by lock.

use std::collections::BTreeMap;

use super::endings::{Deaths, Endings, Windows};
use crate::history::{Call, History};

/// What a history says of all its locks.
#[derive(Debug)]
pub(super) struct Locks<'a> {
    calls: BTreeMap<&'a str, Vec<&'a Call>>,
    deaths: Deaths<'a>,
    losses: Windows,
}

/// What it says of one.
#[derive(Debug)]
pub(super) struct Lock<'a> {
    pub(super) name: &'a str,
    /// By the time of asking.
    pub(super) calls: &'a [&'a Call],
    pub(super) endings: Endings<'a>,
    pub(super) deaths: &'a Deaths<'a>,
}

impl<'a> Locks<'a> {
    pub(super) fn of(history: &'a History) -> Self {
        let mut calls = BTreeMap::<_, Vec<_>>::new();
        for call in history.calls.iter().filter(|call| !call.ask.op.is_access()) {
            calls.entry(call.ask.name.as_str()).or_default().push(call);
        }
        for sure in &history.sure {
            calls.entry(sure.name.as_str()).or_default();
        }
        Self {
            calls,
            deaths: Deaths::new(&history.died),
            losses: Windows::of_losses(&history.faults),
        }
    }

    pub(super) fn each(&self) -> impl Iterator<Item = Lock<'_>> {
        self.calls.iter().map(|(name, calls)| Lock {
            name,
            calls,
            endings: Endings::new(calls, &self.deaths, &self.losses),
            deaths: &self.deaths,
        })
    }
}
