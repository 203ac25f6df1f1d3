//! The figures of one round, computed from the cycles of a fleet.

use std::{collections::BTreeMap, ops::Range, time::Duration};

use cerrojo_bench::fleet::Cycle;

use crate::{
    Result,
    harness::Measurement,
    stats::Spread,
    table::{Load, Setting},
};

/// A request has certainly arrived after this time. Two concurrent requests may arrive in any order.
const LATER: Duration = Duration::from_millis(5);

/// What was recorded of one lock in one round.
pub(super) struct Round {
    pub(super) cycles: Vec<Cycle>,
    /// The time that counts, from the first request. Before it is the warm-up; after it, waiters that poll may still sleep.
    pub(super) window: Range<Duration>,
    /// The CPU time within the window. A lock without a server has none of the first kind.
    pub(super) servers_s: Option<f64>,
    pub(super) clients_s: f64,
}

impl Round {
    pub(super) fn figures(mut self, Setting { load, clients, .. }: Setting) -> Result<Measurement> {
        self.cycles.sort_by_key(|cycle| cycle.acquired);
        let (counted, waiting) = (self.granted_within(), self.waiting_within());
        if counted.is_empty() {
            return Err("no lock was granted in the time that counts".into());
        }
        let count = if load == Load::HandOffs { passed_on(counted).count() } else { counted.len() };
        let seconds = self.window.end.abs_diff(self.window.start).as_secs_f64();
        let us = |seconds: f64| seconds * 1e6 / counted.len() as f64;
        let measurement = Measurement::default()
            .figure("per second", "", vec![count as f64 / seconds])
            .figure(
                "with repeats",
                "",
                Vec::from_iter((load == Load::HandOffs).then_some(counted.len() as f64 / seconds)),
            )
            .figure("server's CPU", "µs", Vec::from_iter(self.servers_s.map(us)))
            .figure("clients' CPU", "µs", vec![us(self.clients_s)]);
        if !matches!(load, Load::HandOffs | Load::Turns) {
            return Ok(measurement);
        }
        let waits = waiting.map(|cycle| ms(cycle.asked, cycle.acquired));
        let waits = Spread::of(&Vec::from_iter(waits));
        let gaps = passed_on(counted).map(|(one, next)| ms(one.released, next.acquired));
        let gaps = Spread::of(&Vec::from_iter(gaps));
        Ok(measurement
            .figure("to next holder", "ms", Vec::from_iter(gaps.map(|it| it.median)))
            .figure("p99 wait", "ms", Vec::from_iter(waits.map(|it| it.p99)))
            .figure("longest wait", "ms", Vec::from_iter(waits.map(|it| it.max)))
            .figure("most by fewest turns", "", vec![imbalance(counted, clients as usize)])
            .figure("overtaken", "%", vec![overtaken(counted)])
            .violations(Vec::from_iter(self.cycles.array_windows().find_map(overlap))))
    }

    /// The window by the workers' clock.
    fn window_nanos(&self) -> Range<u64> {
        let start = self.cycles.iter().map(|cycle| cycle.asked).min().unwrap_or_default();
        let at = |time: Duration| start + u64::try_from(time.as_nanos()).unwrap_or_default();
        at(self.window.start)..at(self.window.end)
    }

    fn granted_within(&self) -> &[Cycle] {
        let Range { start, end } = self.window_nanos();
        let at = |time| self.cycles.partition_point(|cycle| cycle.acquired < time);
        self.cycles.get(at(start)..at(end)).unwrap_or_default()
    }

    /// This includes the waits that outlast the window, or an unfair lock would hide its longest ones.
    fn waiting_within(&self) -> impl Iterator<Item = &Cycle> {
        let Range { start, end } = self.window_nanos();
        self.cycles.iter().filter(move |cycle| cycle.acquired >= start && cycle.asked < end)
    }
}

fn ms(from: u64, to: u64) -> f64 {
    to.saturating_sub(from) as f64 / 1e6
}

fn overlap([one, next]: &[Cycle; 2]) -> Option<String> {
    (next.acquired < one.released).then(|| format!("two holders at once: {one:?} and {next:?}"))
}

/// The pairs of consecutive cycles by different clients.
fn passed_on(cycles: &[Cycle]) -> impl Iterator<Item = (&Cycle, &Cycle)> {
    let pairs = cycles.array_windows().map(|[one, next]| (one, next));
    pairs.filter(|(one, next)| holder(one) != holder(next))
}

/// The percentage of cycles that came after a cycle requested more than [`LATER`] later. It is 0 for a FIFO queue.
fn overtaken(cycles: &[Cycle]) -> f64 {
    let (mut latest, mut count) = (0_u64, 0_u32);
    for cycle in cycles {
        count += u32::from(Duration::from_nanos(latest.saturating_sub(cycle.asked)) > LATER);
        latest = latest.max(cycle.asked);
    }
    100.0 * f64::from(count) / cycles.len().max(1) as f64
}

/// The most cycles of a client divided by the fewest. A client without a cycle counts as having one.
fn imbalance(cycles: &[Cycle], clients: usize) -> f64 {
    let mut counts = BTreeMap::new();
    cycles.iter().for_each(|cycle| *counts.entry(holder(cycle)).or_insert(0_u32) += 1);
    let most = counts.values().max().copied().unwrap_or(1);
    let fewest = counts.values().min().copied().filter(|_| counts.len() >= clients).unwrap_or(1);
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
        assert_eq!(passed_on(&[cycle(0, 0), cycle(0, 10), cycle(1, 20)]).count(), 1);
    }

    #[test]
    fn two_holders_at_once_are_seen() {
        assert!(overlap(&[cycle(0, 0), cycle(1, 4)]).is_some());
        assert!(overlap(&[cycle(0, 0), cycle(1, 5)]).is_none());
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
    fn a_grant_after_the_window_does_not_count_but_its_wait_does() {
        let starved = Cycle { asked: 5, ..cycle(1, 130) };
        let cycles = vec![cycle(0, 0), cycle(0, 10), cycle(0, 99), cycle(0, 110), starved];
        let window = Duration::from_nanos(10)..Duration::from_nanos(100);
        let round = Round { cycles, window, servers_s: None, clients_s: 0.0 };
        assert_eq!(round.granted_within(), [cycle(0, 10), cycle(0, 99)]);
        assert!(round.waiting_within().eq(&[cycle(0, 10), cycle(0, 99), starved]));
    }
}
