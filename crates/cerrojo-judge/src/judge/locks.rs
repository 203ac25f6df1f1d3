//! A history, split by lock.

use std::collections::BTreeMap;

use super::{
    endings::{Deaths, Endings},
    shares::Shares,
    windows::Windows,
};
use crate::history::{Call, Fault, History, Nanos};

/// A server may answer a release or a break before it has stored it. A crash within this time brings the lease back.
pub(super) const STORED_WITHIN_NS: Nanos = 1_000_000_000;

/// What a history says of all its locks.
#[derive(Debug)]
pub(super) struct Locks<'a> {
    calls: BTreeMap<&'a str, Vec<&'a Call>>,
    deaths: Deaths<'a>,
    losses: Windows,
    server_faults: Windows,
}

/// What it says of one.
#[derive(Debug)]
pub(super) struct Lock<'a> {
    pub(super) name: &'a str,
    /// By the time of asking.
    pub(super) calls: &'a [&'a Call],
    pub(super) shares: Shares<'a>,
    pub(super) endings: Endings<'a>,
    pub(super) deaths: &'a Deaths<'a>,
    pub(super) server_faults: &'a Windows,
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
        let servers =
            history.start.as_ref().map(|start| start.servers.as_slice()).unwrap_or_default();
        let faults = || history.faults.iter();
        let hits_a_server = |fault: &&Fault| fault.on.iter().any(|on| servers.contains(on));
        Self {
            calls,
            deaths: Deaths::new(&history.died),
            losses: Windows::of_faults(faults().filter(|fault| fault.loses_leases)),
            server_faults: Windows::of_faults(faults().filter(hits_a_server)),
        }
    }

    pub(super) fn each(&self) -> impl Iterator<Item = Lock<'_>> {
        self.calls.iter().map(|(name, calls)| {
            let shares = Shares::new(calls);
            Lock {
                name,
                calls,
                endings: Endings::new(calls, &shares, &self.deaths, &self.losses),
                shares,
                deaths: &self.deaths,
                server_faults: &self.server_faults,
            }
        })
    }
}

impl Lock<'_> {
    /// From when a server may have forgotten this call; [`Nanos::MAX`] for never.
    pub(super) fn forgotten_ns(&self, call: &Call) -> Nanos {
        let (asked_ns, answered_ns) = self.deaths.window(call);
        let crashed_ns = self.server_faults.first_start(asked_ns);
        if crashed_ns <= answered_ns.saturating_add(STORED_WITHIN_NS) {
            crashed_ns
        } else {
            Nanos::MAX
        }
    }
}
