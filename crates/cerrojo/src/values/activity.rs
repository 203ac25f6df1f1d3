//! Why a holder keeps a lock without working under it.

use std::fmt;

use super::shown::Shown;
use crate::LockName;

const ENDED: &str = "job ended, kept until Unix ms ";
const AWAITS: &str = "waits for ";

/// Why a holder keeps a lock without working under it. It is shown to other clients, and decides nothing.
#[non_exhaustive]
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Activity {
    /// Its job has ended. The lock is kept so that the job does not run again too soon.
    Ended {
        /// When the lock will be free, in milliseconds since 1970 by the holder's wall clock.
        kept_until_ms: u64,
    },
    /// It needs this name too, and waits for it.
    Awaits(LockName),
}

impl Activity {
    /// Makes the activity from its two JSON fields. Returns `None` if neither is set.
    #[must_use]
    pub fn of(kept_until_ms: Option<u64>, awaits: Option<LockName>) -> Option<Self> {
        kept_until_ms
            .map(|kept_until_ms| Self::Ended { kept_until_ms })
            .or(awaits.map(Self::Awaits))
    }

    /// The time of [`Activity::Ended`].
    #[must_use]
    pub fn kept_until_ms(&self) -> Option<u64> {
        match self {
            Self::Ended { kept_until_ms } => Some(*kept_until_ms),
            Self::Awaits(_) => None,
        }
    }

    /// The name of [`Activity::Awaits`].
    #[must_use]
    pub fn awaits(&self) -> Option<&LockName> {
        match self {
            Self::Ended { .. } => None,
            Self::Awaits(name) => Some(name),
        }
    }
}

/// The text that stores keep. Clients of earlier releases may show it behind the label.
#[allow(dead_code, reason = "each store is a feature")]
impl Activity {
    pub(crate) fn to_stored(&self) -> String {
        match self {
            Self::Ended { kept_until_ms } => format!("{ENDED}{kept_until_ms}"),
            Self::Awaits(name) => format!("{AWAITS}{name}"),
        }
    }

    /// `None` for the text of a later release.
    pub(crate) fn from_stored(text: &str) -> Option<Self> {
        let kept_until_ms = text.strip_prefix(ENDED).and_then(|ms| ms.parse().ok());
        Self::of(kept_until_ms, text.strip_prefix(AWAITS).and_then(|name| name.parse().ok()))
    }
}

/// A clause about the holder. A lock is kept for a day at most, so the time has no date.
impl fmt::Display for Activity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Ended { kept_until_ms } => {
                let second = kept_until_ms.div_ceil(1_000) % 86_400;
                let (hour, minute, second) = (second / 3_600, second / 60 % 60, second % 60);
                write!(
                    f,
                    "its job has ended, and it keeps the lock until {hour:02}:{minute:02}:{second:02} UTC"
                )
            }
            Self::Awaits(name) => {
                write!(f, "it also needs `{}`, and waits for that", Shown(name.as_str()))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_time_is_rounded_up_to_the_second() {
        let ended = Activity::Ended { kept_until_ms: 1_798_761_598_001 };
        assert_eq!(
            ended.to_string(),
            "its job has ended, and it keeps the lock until 23:59:59 UTC"
        );
    }
}
