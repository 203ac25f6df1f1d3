//! How often a job runs, and which period a time belongs to.

#[cfg(feature = "cron")]
mod cron;

use std::time::Duration;

use super::text::trimmed;
use crate::{Error, ErrorKind, Occasion, Result, UtcTime};

/// How early a start may be, if the interval is twice as long or more.
const TOLERANCE: Duration = Duration::from_secs(60);
const INTERVAL_MS_MIN: u64 = 100;
const INTERVAL_MS_MAX: u64 = 3_660 * 86_400_000;

/// How often a job runs: once for each time of a schedule, or once for a key. See [`Locker::once`](crate::Locker::once).
#[derive(Clone, Debug)]
pub struct Once(Rule);

#[derive(Clone, Debug)]
enum Rule {
    Key(String),
    Schedule(Schedule),
}

#[derive(Clone, Debug)]
enum Schedule {
    Interval {
        millis: u64,
    },
    #[cfg(feature = "cron")]
    Cron(std::sync::Arc<cron::Cron>),
}

impl Once {
    /// The longest key or cron expression, in bytes.
    pub const TEXT_MAX_BYTES: usize = 256;

    /// Once for each multiple of `interval` since the Unix epoch. So a day begins at midnight in UTC, and a week on Thursday.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Invalid`] below 100 ms or above 3,660 days.
    pub fn per(interval: Duration) -> Result<Self> {
        match u64::try_from(interval.as_millis()) {
            Ok(millis @ INTERVAL_MS_MIN..=INTERVAL_MS_MAX) => {
                Ok(Self(Rule::Schedule(Schedule::Interval { millis })))
            }
            _ => Err(invalid("an interval must be from 100 ms to 3,660 days")),
        }
    }

    /// Once for each time of a crontab's expression, such as `30 2 * * *`, in the time zone of this machine (feature `cron`).
    ///
    /// The zone comes from the variable `TZ`, or else from the system. A sixth field at the front has the seconds. When summer time
    /// begins, a fixed time in the skipped hour moves to the end of that hour. When it ends, a fixed time in the repeated hour counts once.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Invalid`] for a wrong expression. The message names the field.
    #[cfg(feature = "cron")]
    pub fn at(expression: &str) -> Result<Self> {
        Self::cron(expression, None)
    }

    /// As [`Once::at`], in a named zone such as `Europe/Madrid`. Use it if the machines are in different zones.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Invalid`] for a wrong expression, and for a zone that the system does not know.
    #[cfg(feature = "cron")]
    pub fn at_in(expression: &str, zone: &str) -> Result<Self> {
        Self::cron(expression, Some(zone))
    }

    #[cfg(feature = "cron")]
    fn cron(expression: &str, zone: Option<&str>) -> Result<Self> {
        let cron = cron::Cron::new(bounded("a cron expression", expression)?, zone);
        Ok(Self(Rule::Schedule(Schedule::Cron(cron.map_err(invalid)?.into()))))
    }

    /// Until one run for `key` has succeeded. Keys have no order, and the last 100 are remembered. White space around the key does not count.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Invalid`] unless the key has 1 to 256 bytes, and no control character.
    pub fn for_key(key: &str) -> Result<Self> {
        match bounded("a key", key)? {
            key if key.contains(char::is_control) => {
                Err(invalid("a key has no control characters"))
            }
            key => Ok(Self(Rule::Key(key.to_owned()))),
        }
    }

    /// The key, or the period of a job that starts at `time`.
    ///
    /// That is the latest scheduled time that is not after `time` plus a tolerance. The tolerance is 60 s, and at most half the interval.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Invalid`] if the schedule has no time before `time`, or none after it.
    pub fn occasion_at(&self, time: UtcTime) -> Result<Occasion> {
        match &self.0 {
            Rule::Key(key) => Ok(Occasion::Key(key.clone())),
            Rule::Schedule(schedule) => {
                let (last, next) = schedule.around(time)?;
                let is_early = time + TOLERANCE.min(next.since(last) / 2) >= next;
                Ok(Occasion::Period(if is_early { next } else { last }))
            }
        }
    }

    /// The period after this one. A key has none.
    pub(crate) fn period_after(&self, occasion: &Occasion) -> Result<Option<UtcTime>> {
        match (&self.0, occasion) {
            (Rule::Schedule(schedule), Occasion::Period(period)) => {
                Ok(Some(schedule.around(*period)?.1))
            }
            _ => Ok(None),
        }
    }

    /// The schedule, for people.
    pub(crate) fn schedule(&self) -> Option<String> {
        match &self.0 {
            Rule::Key(_) => None,
            Rule::Schedule(Schedule::Interval { millis }) => {
                let units = [("d", 86_400_000), ("h", 3_600_000), ("m", 60_000), ("s", 1_000)];
                let whole = units.into_iter().find(|(_, unit_ms)| millis.is_multiple_of(*unit_ms));
                let (unit, unit_ms) = whole.unwrap_or(("ms", 1));
                Some(format!("every {}{unit}", millis / unit_ms))
            }
            #[cfg(feature = "cron")]
            Rule::Schedule(Schedule::Cron(cron)) => Some(cron.to_string()),
        }
    }
}

impl Schedule {
    /// The latest scheduled time that is not after `time`, and the one that follows it.
    fn around(&self, time: UtcTime) -> Result<(UtcTime, UtcTime)> {
        match self {
            Self::Interval { millis } => {
                let last = time.as_millis() / millis * millis;
                Ok((UtcTime::from_millis(last), UtcTime::from_millis(last + millis)))
            }
            #[cfg(feature = "cron")]
            Self::Cron(cron) => cron.around(time).ok_or_else(|| {
                invalid(format!("the schedule `{cron}` has no time around {time}: check the clock"))
            }),
        }
    }
}

/// The text without the white space around it.
fn bounded<'a>(what: &str, text: &'a str) -> Result<&'a str> {
    let text = trimmed(text);
    match text.len() {
        0 => Err(invalid(format!("{what} cannot be empty: was a variable not set?"))),
        1..=Once::TEXT_MAX_BYTES => Ok(text),
        bytes => {
            let max = Once::TEXT_MAX_BYTES;
            Err(invalid(format!("{what} has at most {max} bytes, this one has {bytes}")))
        }
    }
}

fn invalid(message: impl Into<String>) -> Error {
    Error::new(ErrorKind::Invalid, message)
}

#[cfg(test)]
mod tests {
    use super::*;

    pub(super) fn period(once: &Once, time: &str) -> String {
        once.occasion_at(time.parse().unwrap()).unwrap().to_string()
    }

    #[test]
    fn a_start_may_be_a_minute_early_and_at_most_half_the_interval() {
        for (interval_secs, start, expected) in [
            (900, "10:13:59.999", "10:00:00"),
            (900, "10:14:00", "10:15:00"),
            (900, "10:14:59", "10:15:00"),
            (900, "10:15:00", "10:15:00"),
            (60, "10:14:29.999", "10:14:00"),
            (60, "10:14:30", "10:15:00"),
            (86_400, "23:00:00", "00:00:00"),
        ] {
            let once = Once::per(Duration::from_secs(interval_secs)).unwrap();
            let found = period(&once, &format!("2027-01-02T{start}Z"));
            assert_eq!(found, format!("2027-01-02T{expected}Z"), "{start}");
        }
    }

    #[test]
    fn an_interval_counts_from_the_epoch() {
        let weekly = Once::per(Duration::from_secs(7 * 86_400)).unwrap();
        assert_eq!(period(&weekly, "2027-01-02T10:00:00Z"), "2026-12-31T00:00:00Z");
        assert_eq!(weekly.schedule().unwrap(), "every 7d");
    }

    #[test]
    fn a_key_from_a_file_is_the_key_that_people_see() {
        let once = Once::for_key("\u{feff}v1.2\r\n").unwrap();
        assert_eq!(period(&once, "2027-01-02T10:00:00Z"), "v1.2");
    }

    #[test]
    fn bad_keys_and_intervals_are_invalid() {
        let keys = ["", " ", "a\nb", &"k".repeat(257)].map(Once::for_key);
        for once in keys.into_iter().chain([Duration::ZERO, Duration::MAX].map(Once::per)) {
            assert_eq!(once.unwrap_err().kind(), ErrorKind::Invalid);
        }
    }
}
