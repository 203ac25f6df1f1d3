//! What the shapes of a picture mean.

use super::{arrows, calls::Labelled, excerpt::Excerpt, rows::Extent, svg, words};
use crate::history::Outcome;

pub(super) const SAMPLE_WIDTH: i32 = 26;
pub(super) const SAMPLE_HEIGHT: i32 = 16;

/// A sample and a meaning for each shape that this excerpt has.
pub(super) fn entries(excerpt: &Excerpt) -> Vec<(String, &'static str)> {
    let Excerpt { calls, routine, leases, beliefs, kept, faults, findings, .. } = excerpt;
    let bar = |class, radius| svg::rect(class, Extent::at(1, SAMPLE_WIDTH - 2), (2, 12), radius);
    let arrow = |class| svg::arrow(class, &[(1, 8), (SAMPLE_WIDTH - 1, 8)]);
    let has_wait = Labelled::all(excerpt).iter().any(|call| call.is_slow);
    let has_unknown = calls.iter().any(|call| call.outcome() == Outcome::Unknown);
    let has_refusal = calls.iter().any(|call| call.ask.op.is_access() && words::is_refused(call));
    let entries = [
        (!leases.is_empty() || !kept.is_empty(), bar("lease c0", 0), "lease"),
        (!beliefs.is_empty(), bar("belief c0", 6), "client is sure of the lock"),
        (!calls.is_empty(), arrow("c0"), "call or answer"),
        (has_wait, svg::line("wait c0", &[(4, 8), (22, 8)]), "waits"),
        (has_unknown, arrow("c0 unknown"), "outcome unknown"),
        (!routine.is_empty(), arrows::ticks("c0", &[8, 18], 11), "renewal, retry or clean-up"),
        (has_refusal, svg::cross((13, 8)), "storage refuses"),
        (!faults.is_empty(), bar("band fault", 0), "forced fault"),
        (!findings.is_empty(), bar("band finding", 0), "violation (!)"),
    ];
    let shown = entries.into_iter().filter(|(is_shown, ..)| *is_shown);
    shown.map(|(_, sample, meaning)| (sample, meaning)).collect()
}
