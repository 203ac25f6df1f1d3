//! The jobs that each machine starts. Their periods are computed here, without the library.

use cerrojo::UtcTime;

/// The exit code of a job that fails.
pub(super) const FAILURE: i32 = 3;

#[derive(Debug)]
pub(super) struct Job {
    pub(super) name: &'static str,
    pub(super) interval_ms: u64,
    pub(super) rule: Rule,
    pub(super) retries: usize,
    pub(super) waits: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Rule {
    Interval,
    Cron(&'static str),
    /// Each interval has a new key, so a machine whose clock is behind is like an old instance in a rollout.
    Key,
}

const fn job(name: &'static str, interval_secs: u64, rule: Rule, retries: usize) -> Job {
    Job { name, interval_ms: interval_secs * 1_000, rule, retries, waits: false }
}

pub(super) const JOBS: [Job; 9] = [
    job("per-2s", 2, Rule::Interval, 0),
    job("at-2s", 2, Rule::Cron("*/2 * * * * *"), 0),
    Job { waits: true, ..job("awaited", 2, Rule::Interval, 0) },
    job("per-3s", 3, Rule::Interval, 0),
    job("retried", 3, Rule::Interval, 1),
    job("retried-twice", 4, Rule::Interval, 2),
    Job { waits: true, ..job("retried-awaited", 5, Rule::Interval, 2) },
    job("each-minute", 60, Rule::Cron("* * * * *"), 1),
    Job { waits: true, ..job("migration", 7, Rule::Key, 0) },
];

impl Job {
    /// The options of `cerrojo run` for a start at this time.
    pub(super) fn options(&self, time_ms: u64) -> Vec<String> {
        let mut options = vec![match self.rule {
            Rule::Interval => format!("--once-per={}ms", self.interval_ms),
            Rule::Cron(expression) => format!("--once-at={expression}"),
            Rule::Key => format!("--once-for={}", self.period(time_ms)),
        }];
        options.extend((self.retries > 0).then(|| format!("--retries={}", self.retries)));
        options.extend(self.waits.then(|| "--wait=8s".to_owned()));
        options
    }

    /// The nearest scheduled time. No interval is so long that the tolerance is less than its half.
    pub(super) fn period(&self, time_ms: u64) -> UtcTime {
        UtcTime::from_millis((time_ms + self.interval_ms / 2) / self.interval_ms * self.interval_ms)
    }
}
