//! Compares the starts of jobs, the exits of the programs, and the runs that the store has recorded.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt, io,
    ops::RangeInclusive,
    time::Duration,
};

use cerrojo::UtcTime;
use serde::Deserialize;
use serde_json::Value;

use super::timetable::{FAILURE, JOBS, Job, Rule};

/// A job without a start in so long a time at the end has stopped. No fault and no wrong clock lasts so long.
const STOPPED_AFTER: Duration = Duration::from_secs(180);

/// How one `cerrojo run` has ended.
#[derive(Debug)]
pub(super) struct Exit {
    pub(super) job: &'static Job,
    /// `None`: by a signal, or not at all.
    pub(super) code: Option<i32>,
    pub(super) is_killed: bool,
    /// The periods that its clock has shown while it lived.
    pub(super) periods: RangeInclusive<UtcTime>,
    /// Its standard error, with that of its job.
    pub(super) said: String,
}

impl fmt::Display for Exit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let code = self.code.map_or("no exit code".to_owned(), |code| format!("exit code {code}"));
        write!(
            f,
            "{} at {} with {code}: {}",
            self.job.name,
            self.periods.start(),
            self.said.replace('\n', " ")
        )
    }
}

impl Exit {
    /// The period or key for which it ran or skipped the job, and whether it skipped.
    fn claim(&self) -> Option<(String, bool)> {
        self.said.lines().filter_map(|line| serde_json::from_str(line).ok()).find_map(
            |line: Value| {
                let text = |path| line.pointer(path)?.as_str().map(str::to_owned);
                let skipped = text("/skipped/run/period").or(text("/skipped/run/key"));
                skipped.map(|it| (it, true)).or(text("/ran").map(|it| (it, false)))
            },
        )
    }
}

/// A line of `cerrojo --json jobs runs`.
#[derive(Deserialize)]
struct Run {
    period: Option<String>,
    key: Option<String>,
    attempt: usize,
    state: String,
}

/// A job's name, and a period or key.
type Occasion = (String, String);

#[derive(Debug, Default)]
pub(super) struct Ledger {
    pub(super) exits: Vec<Exit>,
    /// The last state that the auditor saw of each attempt.
    recorded: BTreeMap<Occasion, BTreeMap<usize, String>>,
    /// The runs whose result has changed. A run that seems dead may still get its result.
    rewritten: Vec<String>,
}

#[derive(Debug, Default)]
pub(crate) struct Tally {
    /// The periods, and the keys, for which a job was started.
    pub(crate) periods: usize,
    pub(crate) keys: usize,
    pub(crate) retries: usize,
    /// The exits with 0 without a job.
    pub(crate) skips: usize,
    pub(crate) died: usize,
    /// How often each exit code came.
    pub(crate) codes: BTreeMap<i32, usize>,
}

impl Ledger {
    pub(super) fn add_runs(&mut self, job: &str, lines: &str) -> io::Result<()> {
        for line in lines.lines() {
            let Run { period, key, attempt, state } = serde_json::from_str(line)?;
            let occasion = (job.to_owned(), period.or(key).unwrap_or_default());
            let before = self.recorded.entry(occasion).or_default().insert(attempt, state.clone());
            if let Some(result @ ("succeeded" | "failed")) =
                before.filter(|before| *before != state).as_deref()
            {
                self.rewritten.push(format!("a result has changed from {result}: {job}, {line}"));
            }
        }
        Ok(())
    }

    /// `starts` has a line for each start: the job, its period or key, and its attempt. The line of an end adds the exit code.
    /// Returns the violations too.
    pub(super) fn judge(&self, starts: &str) -> (Tally, Vec<String>) {
        let (mut tally, mut violations) = (Tally::default(), self.rewritten.clone());
        violations.extend(self.false_successes(&starts.lines().collect()));
        let mut started = BTreeMap::<Occasion, Vec<usize>>::new();
        for mut words in starts.lines().map(|line| line.split(' ').map(str::to_owned)) {
            let [job, occasion, attempt] = [(); 3].map(|()| words.next().unwrap_or_default());
            if words.next().is_none() {
                started.entry((job, occasion)).or_default().push(attempt.parse().unwrap_or(0));
            }
        }
        for job in &JOBS {
            let last = started
                .keys()
                .rfind(|(name, _)| name == job.name)
                .and_then(|(_, time)| time.parse().ok());
            violations.extend(self.stop(job, last));
            for (occasion, attempts) in started.iter().filter(|((name, _), _)| name == job.name) {
                *(if job.rule == Rule::Key { &mut tally.keys } else { &mut tally.periods }) += 1;
                tally.retries += attempts.iter().filter(|attempt| **attempt > 1).count();
                let fault = self.fault_of_starts(job, occasion, attempts);
                violations.extend(fault.map(|why| {
                    format!("{why}: {} for {}, attempts {attempts:?}", job.name, occasion.1)
                }));
            }
        }
        for exit in &self.exits {
            exit.code.iter().for_each(|code| *tally.codes.entry(*code).or_default() += 1);
            tally.skips +=
                usize::from(exit.code == Some(0) && matches!(exit.claim(), Some((_, true))));
            violations.extend(self.fault_of_exit(exit).map(|why| format!("{why}: {exit}")));
        }
        tally.died =
            self.recorded.values().flat_map(BTreeMap::values).filter(|it| *it == "died").count();
        (tally, violations)
    }

    fn false_successes(&self, lines: &BTreeSet<&str>) -> Vec<String> {
        let successes = self.recorded.keys().filter_map(|occasion| {
            Some(format!("{} {} {}", occasion.0, occasion.1, self.success(occasion)?))
        });
        let unfinished = successes.filter(|run| !lines.contains(format!("{run} 0").as_str()));
        unfinished.map(|run| format!("recorded as a success without an exit 0: {run}")).collect()
    }

    /// `last` is the latest period for which the job was started.
    fn stop(&self, job: &Job, last: Option<UtcTime>) -> Option<String> {
        let asked = self
            .exits
            .iter()
            .filter(|exit| exit.job.name == job.name)
            .map(|exit| *exit.periods.start());
        let last = last.or(asked.clone().min())?;
        (asked.max()? > last + STOPPED_AFTER)
            .then(|| format!("the schedule has stopped: {} after {last}", job.name))
    }

    fn fault_of_starts(
        &self,
        job: &Job,
        occasion: &Occasion,
        attempts: &[usize],
    ) -> Option<&'static str> {
        let is_twice = |attempt: &usize| attempts.iter().filter(|it| *it == attempt).count() > 1;
        let is_recorded =
            |attempt| self.recorded.get(occasion).is_some_and(|runs| runs.contains_key(attempt));
        let last = attempts.iter().copied().max()?;
        if attempts.iter().any(is_twice) || job.rule != Rule::Key && last > job.retries + 1 {
            Some("started more often than allowed")
        } else if self.success(occasion).is_some_and(|success| success < last) {
            Some("started again after a success")
        } else {
            (!attempts.iter().all(is_recorded)).then_some("started without a recorded run")
        }
    }

    fn fault_of_exit(&self, exit: &Exit) -> Option<&'static str> {
        let (text, has_skipped) = match (exit.code, exit.claim()) {
            (Some(0), Some(claim)) => claim,
            (Some(0), None) => return Some("exit 0 without a job or a skip"),
            (Some(FAILURE | 69 | 75 | 79), _) => return None,
            _ => return (!exit.is_killed).then_some("crashed or hung"),
        };
        let is_its_own = text.parse().is_ok_and(|period: UtcTime| exit.periods.contains(&period));
        let occasion = (exit.job.name.to_owned(), text);
        if !is_its_own || !self.recorded.contains_key(&occasion) {
            return Some("exit 0 without a recorded run for its period");
        }
        (has_skipped && exit.job.waits && self.success(&occasion).is_none())
            .then_some("exit 0 after a wait for a run that did not succeed")
    }

    /// The first attempt that has succeeded.
    fn success(&self, occasion: &Occasion) -> Option<usize> {
        let mut runs = self.recorded.get(occasion)?.iter();
        runs.find(|(_, state)| *state == "succeeded").map(|(attempt, _)| *attempt)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const PERIOD: &str = "2027-01-02T02:30:00Z";

    /// The violations of one period that has these recorded states and started attempts, and a skip that names `skipped`.
    fn violations(name: &str, states: &[&str], attempts: &[usize], skipped: &str) -> String {
        let (mut ledger, period) = (Ledger::default(), PERIOD.parse().unwrap());
        for (state, attempt) in states.iter().zip(1..) {
            ledger
                .add_runs(
                    name,
                    &json!({"period": skipped, "attempt": attempt, "state": state}).to_string(),
                )
                .unwrap();
        }
        let job = JOBS.iter().find(|job| job.name == name).unwrap();
        let said = json!({"skipped": {"run": {"period": skipped}}}).to_string();
        ledger.exits.push(Exit {
            job,
            code: Some(0),
            is_killed: false,
            periods: period..=period,
            said,
        });
        let starts = attempts
            .iter()
            .map(|attempt| format!("{name} {PERIOD} {attempt}\n{name} {PERIOD} {attempt} 0"));
        ledger.judge(&Vec::from_iter(starts).join("\n")).1.concat()
    }

    #[test]
    fn retries_and_a_run_that_died_before_its_start_are_allowed() {
        assert_eq!(violations("per-2s", &["died"], &[], PERIOD), "");
        assert_eq!(violations("retried", &["failed", "failed"], &[1, 2], PERIOD), "");
        assert_eq!(
            violations("migration", &["died", "failed", "succeeded"], &[1, 2, 3], PERIOD),
            ""
        );
    }

    #[test]
    fn a_changed_result_and_a_schedule_that_has_stopped_are_found() {
        let (mut ledger, [job, ..]) = (Ledger::default(), &JOBS);
        for state in ["died", "succeeded", "died"] {
            ledger
                .add_runs(
                    job.name,
                    &json!({"period": PERIOD, "attempt": 1, "state": state}).to_string(),
                )
                .unwrap();
        }
        let later = PERIOD.parse::<UtcTime>().unwrap() + 2 * STOPPED_AFTER;
        ledger.exits.push(Exit {
            job,
            code: Some(75),
            is_killed: false,
            periods: later..=later,
            said: String::new(),
        });
        let (_, found) = ledger.judge(&format!("{} {PERIOD} 1", job.name));
        let kinds = Vec::from_iter(found.iter().filter_map(|text| text.split(':').next()));
        assert_eq!(kinds, ["a result has changed from succeeded", "the schedule has stopped"]);
    }

    #[test]
    fn each_broken_promise_is_found() {
        for (found, expected) in [
            (violations("retried", &["failed"], &[1, 1], PERIOD), "more often"),
            (violations("per-2s", &["failed", "failed"], &[1, 2], PERIOD), "more often"),
            (violations("migration", &["succeeded", "failed"], &[1, 2], PERIOD), "after a success"),
            (violations("retried", &["died"], &[1, 2], PERIOD), "started without"),
            (violations("per-2s", &[], &[], PERIOD), "exit 0 without a recorded run"),
            (violations("per-2s", &["died"], &[], "2027-01-02T02:30:02Z"), "for its period"),
            (violations("awaited", &["failed"], &[1], PERIOD), "did not succeed"),
            (violations("per-2s", &["succeeded"], &[], PERIOD), "without an exit 0"),
        ] {
            assert!(found.contains(expected), "{expected}: {found}");
        }
    }
}
