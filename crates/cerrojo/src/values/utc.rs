//! A time of day with its date, as people and the records of jobs have it.

use std::{
    fmt,
    ops::{Add, Sub},
    str::FromStr,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use crate::{Error, ErrorKind, clock};

/// The end of the year 9999.
const MILLIS_MAX: u64 = 253_402_300_799_999;

/// A wall-clock time in UTC, in whole milliseconds, from 1970 to 9999. Arithmetic stops at those limits.
///
/// Its text is that of RFC 3339: `2027-01-02T02:30:00Z`, with milliseconds only if there are any.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct UtcTime(u64);

impl UtcTime {
    /// The time by this machine's clock.
    #[must_use]
    pub fn now() -> Self {
        Self::from_millis(clock::wall_micros() / 1_000)
    }

    /// So many milliseconds after the Unix epoch.
    #[must_use]
    pub fn from_millis(millis: u64) -> Self {
        Self(millis.min(MILLIS_MAX))
    }

    /// The milliseconds since the Unix epoch.
    #[must_use]
    pub fn as_millis(self) -> u64 {
        self.0
    }

    /// The time from `earlier` to this one; zero if `earlier` is later.
    #[must_use]
    pub fn since(self, earlier: Self) -> Duration {
        Duration::from_millis(self.0.saturating_sub(earlier.0))
    }
}

fn millis(length: Duration) -> u64 {
    u64::try_from(length.as_millis()).unwrap_or(u64::MAX)
}

impl Add<Duration> for UtcTime {
    type Output = Self;

    fn add(self, length: Duration) -> Self {
        Self::from_millis(self.0.saturating_add(millis(length)))
    }
}

impl Sub<Duration> for UtcTime {
    type Output = Self;

    fn sub(self, length: Duration) -> Self {
        Self(self.0.saturating_sub(millis(length)))
    }
}

impl From<SystemTime> for UtcTime {
    fn from(time: SystemTime) -> Self {
        Self(0) + time.duration_since(UNIX_EPOCH).unwrap_or_default()
    }
}

impl From<UtcTime> for SystemTime {
    fn from(time: UtcTime) -> Self {
        UNIX_EPOCH + Duration::from_millis(time.0)
    }
}

impl fmt::Display for UtcTime {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 % 1_000 {
            0 => humantime::format_rfc3339_seconds((*self).into()).fmt(f),
            _ => humantime::format_rfc3339_millis((*self).into()).fmt(f),
        }
    }
}

impl fmt::Debug for UtcTime {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl FromStr for UtcTime {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Error> {
        let message = "a time is in UTC, from 1970 on, and is written like 2027-01-02T02:30:00Z";
        let time = humantime::parse_rfc3339(text.trim());
        time.map(Self::from).map_err(|_| Error::new(ErrorKind::Invalid, message))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_reads_as_it_is_written() {
        for text in ["1970-01-01T00:00:00Z", "2027-01-02T02:30:00.250Z", "9999-12-31T23:59:59.999Z"]
        {
            assert_eq!(text.parse::<UtcTime>().unwrap().to_string(), text);
        }
        assert_eq!((UtcTime::now() + Duration::MAX).to_string(), "9999-12-31T23:59:59.999Z");
    }

    #[test]
    fn a_time_that_is_not_in_utc_is_refused() {
        for text in
            ["", "2027-01-02", "2027-01-02T02:30:00", "2027-01-02T02:30:00+01:00", "éééééééééééééZ"]
        {
            assert!(text.parse::<UtcTime>().is_err(), "{text}");
        }
    }
}
