//! Figures computed from the cycles of a fleet.

use std::{collections::BTreeMap, ops::Range, time::Duration};

use cerrojo_bench::fleet::Cycle;

use crate::{harness::Measurement, stats::Spread};

/// The number of waiters for one lock.
pub(super) const WAITERS: usize = 16;

/// 0 if waiters are served in FIFO order.
pub(super) const OVERTAKEN: &str = "overtaken by who asked 5 ms later";

/// A request has certainly arrived after this time. Two concurrent requests may arrive in any order.
const LATER: Duration = Duration::from_millis(5);

/// Cycles per second, without the first tenth of the time, which is the warm-up.
pub(super) fn rate(cycles: &[Cycle]) -> f64 {
    let start = cycles.iter().map(|cycle| cycle.asked).min().unwrap_or_default();
    let end = cycles.iter().map(|cycle| cycle.released).max().unwrap_or_default();
    let warm = start + (end - start) / 10;
    let counted = cycles.iter().filter(|cycle| cycle.asked >= warm).count();
    counted as f64 * 1e9 / (end - warm).max(1) as f64
}

/// The cycles that began after the warm-up.
pub(super) fn without_start(mut cycles: Vec<Cycle>, warm_up: Duration) -> Vec<Cycle> {
    let start = cycles.iter().map(|cycle| cycle.asked).min().unwrap_or_default();
    cycles.retain(|cycle| Duration::from_nanos(cycle.asked - start) >= warm_up);
    cycles
}

/// Leaves out the warm-up, and the last cycles of polling waiters, which sleep past the end of the round.
pub(super) fn within(mut cycles: Vec<Cycle>, window: &Range<Duration>) -> Vec<Cycle> {
    let start = cycles.iter().map(|cycle| cycle.asked).min().unwrap_or_default();
    cycles.retain(|cycle| window.contains(&Duration::from_nanos(cycle.acquired - start)));
    cycles
}

/// The figures of one contended lock.
pub(super) fn of_contest(mut cycles: Vec<Cycle>, contenders: usize) -> Measurement {
    cycles.sort_by_key(|cycle| cycle.acquired);
    let violations = cycles.iter().zip(cycles.iter().skip(1)).filter_map(overlap).collect();
    let warm = cycles.split_off(cycles.len() / 10);
    let waits: Vec<_> =
        warm.iter().map(|cycle| (cycle.acquired - cycle.asked) as f64 / 1e6).collect();
    let long = Spread::of(&waits).map(|spread| spread.p99);
    Measurement::default()
        .figure("hand-offs", "1/s", vec![hand_offs(&warm)])
        .figure("cycles, repeated ones too", "1/s", vec![per_second(&warm, warm.len())])
        .figure("release to next holder", "ms", passing(&warm))
        .figure("wait", "ms", waits)
        .figure("99th percentile of a round's waits", "ms", Vec::from_iter(long))
        .figure("most by fewest cycles of one", "", vec![imbalance(&warm, contenders)])
        .figure(OVERTAKEN, "%", vec![overtaken(&warm)])
        .violations(violations)
}

pub(super) fn overlap((one, next): (&Cycle, &Cycle)) -> Option<String> {
    (next.acquired < one.released).then(|| format!("two holders at once: {one:?} and {next:?}"))
}

/// Hand-offs per second. Two cycles in a row by one task are no hand-off.
fn hand_offs(cycles: &[Cycle]) -> f64 {
    per_second(cycles, passed_on(cycles).count())
}

/// Milliseconds from just before a release until somebody else has the lock.
fn passing(cycles: &[Cycle]) -> Vec<f64> {
    let pairs = passed_on(cycles);
    pairs.map(|(one, next)| next.acquired.saturating_sub(one.released) as f64 / 1e6).collect()
}

/// The pairs of consecutive cycles by different tasks.
pub(super) fn passed_on(cycles: &[Cycle]) -> impl Iterator<Item = (&Cycle, &Cycle)> {
    let pairs = cycles.iter().zip(cycles.iter().skip(1));
    pairs.filter(|(one, next)| holder(one) != holder(next))
}

fn per_second(cycles: &[Cycle], count: usize) -> f64 {
    let ends = cycles.first().zip(cycles.last());
    let took = ends.map_or(0, |(first, last)| last.acquired - first.acquired);
    count as f64 * 1e9 / took.max(1) as f64
}

/// The percentage of cycles that came after a cycle requested more than [`LATER`] later.
fn overtaken(cycles: &[Cycle]) -> f64 {
    let (mut latest, mut count) = (0_u64, 0_u32);
    for cycle in cycles {
        count += u32::from(Duration::from_nanos(latest.saturating_sub(cycle.asked)) > LATER);
        latest = latest.max(cycle.asked);
    }
    100.0 * f64::from(count) / cycles.len().max(1) as f64
}

/// The most cycles of a task divided by the fewest. A task without a cycle counts as having one.
fn imbalance(cycles: &[Cycle], contenders: usize) -> f64 {
    let mut counts = BTreeMap::new();
    cycles.iter().for_each(|cycle| *counts.entry(holder(cycle)).or_insert(0_u32) += 1);
    let most = counts.values().max().copied().unwrap_or(1);
    let fewest =
        if counts.len() < contenders { 1 } else { counts.values().min().copied().unwrap_or(1) };
    f64::from(most) / f64::from(fewest)
}

fn holder(cycle: &Cycle) -> (usize, u64) {
    (cycle.process, cycle.task)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cycle(task: u64, acquired: u64) -> Cycle {
        Cycle { process: 0, task, asked: acquired, acquired, released: acquired + 5 }
    }

    #[test]
    fn taking_it_again_is_no_hand_off() {
        let cycles = [cycle(0, 0), cycle(0, 500_000_000), cycle(1, 1_000_000_000)];
        assert_eq!(hand_offs(&cycles), 1.0);
        assert_eq!(passing(&cycles), [499.999_995]);
        assert_eq!(hand_offs(&[]), 0.0);
    }

    #[test]
    fn two_holders_at_once_are_seen() {
        assert!(overlap((&cycle(0, 0), &cycle(1, 4))).is_some());
        assert!(overlap((&cycle(0, 0), &cycle(1, 5))).is_none());
    }

    #[test]
    fn who_had_no_cycle_counts_as_one() {
        let mut cycles: Vec<_> = (0..16).map(|task| cycle(task, task)).collect();
        cycles.extend([cycle(3, 20), cycle(3, 21)]);
        assert_eq!(imbalance(&cycles, 16), 3.0);
        cycles.retain(|cycle| cycle.task != 4);
        assert_eq!(imbalance(&cycles, 16), 3.0);
    }

    #[test]
    fn who_asked_much_later_overtakes() {
        let cycle = |asked_ms: u64, acquired_ms: u64| {
            let [asked, acquired] = [asked_ms, acquired_ms].map(|ms| ms * 1_000_000);
            Cycle { process: 0, task: asked_ms, asked, acquired, released: acquired }
        };
        assert_eq!(overtaken(&[cycle(0, 10), cycle(9, 20), cycle(5, 30), cycle(8, 40)]), 0.0);
        assert_eq!(overtaken(&[cycle(0, 10), cycle(9, 20), cycle(3, 30), cycle(40, 40)]), 25.0);
    }

    #[test]
    fn the_warm_up_and_cycles_after_the_end_do_not_count() {
        let cycle =
            |acquired| Cycle { process: 0, task: 0, asked: 0, acquired, released: acquired };
        let cycles = [9, 10, 99, 130].map(cycle).to_vec();
        let window = Duration::from_nanos(10)..Duration::from_nanos(100);
        assert_eq!(within(cycles, &window), [10, 99].map(cycle));
    }

    #[test]
    fn the_rate_leaves_out_the_warm_up() {
        let cycle = |asked| Cycle { process: 0, task: 0, asked, acquired: asked, released: asked };
        let cycles: Vec<_> = (0..=100).map(|tick| cycle(tick * 10_000_000)).collect();
        assert!((rate(&cycles) - 101.0).abs() < 1.0, "{}", rate(&cycles));
        assert_eq!(rate(&[]), 0.0);
    }
}
