//! What a hold takes of its name.

use std::{fmt, str::FromStr};

/// What a hold takes of its name: all of it, a reader's part, or some of N permits.
///
/// As text it is `exclusive`, `shared`, or permits such as `1/4`. Holds of different kinds never overlap.
#[non_exhaustive]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum Share {
    /// All of the name: the plain lock, and a writer's.
    #[default]
    Exclusive,
    /// A reader's part. Up to [`Share::HOLDERS_MAX`] readers hold a name together.
    Shared,
    /// Some of the name's permits. [`Share::permits`] makes it.
    Permits(Permits),
}

/// Some of N permits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Permits {
    taken: u16,
    total: u16,
}

impl Permits {
    /// How many permits the hold takes, at least 1.
    #[must_use]
    pub fn taken(self) -> u32 {
        self.taken.into()
    }

    /// How many permits the name has.
    #[must_use]
    pub fn total(self) -> u32 {
        self.total.into()
    }
}

impl Share {
    /// The most readers of one name at a time, and the most permits of one name.
    pub const HOLDERS_MAX: u32 = 10_000;

    /// `taken` of `total` permits, all at once or none.
    ///
    /// # Errors
    ///
    /// Unless 1 ≤ `taken` ≤ `total` ≤ [`Share::HOLDERS_MAX`].
    pub fn permits(taken: u32, total: u32) -> Result<Self, InvalidShare> {
        let is_possible = (1..=total).contains(&taken) && total <= Self::HOLDERS_MAX;
        match (u16::try_from(taken), u16::try_from(total)) {
            (Ok(taken), Ok(total)) if is_possible => Ok(Self::Permits(Permits { taken, total })),
            _ => Err(InvalidShare(Why::Numbers { taken, total })),
        }
    }

    /// Whether the hold takes all of the name.
    #[must_use]
    pub fn is_exclusive(self) -> bool {
        self == Self::Exclusive
    }

    pub(crate) fn is_same_kind(self, other: Self) -> bool {
        std::mem::discriminant(&self) == std::mem::discriminant(&other)
    }
}

impl fmt::Display for Share {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Exclusive => f.pad("exclusive"),
            Self::Shared => f.pad("shared"),
            Self::Permits(Permits { taken, total }) => f.pad(&format!("{taken}/{total}")),
        }
    }
}

impl FromStr for Share {
    type Err = InvalidShare;

    fn from_str(text: &str) -> Result<Self, InvalidShare> {
        let number = |digits: &str| digits.trim().parse().ok();
        match text.trim() {
            "exclusive" => Ok(Self::Exclusive),
            "shared" => Ok(Self::Shared),
            other => {
                let parts = other.split_once('/');
                let numbers = parts.and_then(|(taken, total)| number(taken).zip(number(total)));
                let (taken, total) = numbers.ok_or(InvalidShare(Why::Text))?;
                Self::permits(taken, total)
            }
        }
    }
}

/// Why numbers or a text are no [`Share`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InvalidShare(Why);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Why {
    Numbers { taken: u32, total: u32 },
    Text,
}

impl fmt::Display for InvalidShare {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let max = Share::HOLDERS_MAX;
        match self.0 {
            Why::Numbers { total, .. } if !(1..=max).contains(&total) => {
                write!(f, "a name has 1 to {max} permits, not {total}")
            }
            Why::Numbers { taken, total } => {
                write!(f, "a hold takes 1 to {total} of {total} permits, not {taken}")
            }
            Why::Text => f.write_str("a share is `exclusive`, `shared`, or permits such as `1/4`"),
        }
    }
}

impl std::error::Error for InvalidShare {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_share_is_read_as_it_is_written() {
        for text in ["exclusive", "shared", "1/4", "4/4", "1/10000"] {
            assert_eq!(text.parse::<Share>().unwrap().to_string(), text);
        }
        assert_eq!(" 2 / 4\r\n".parse(), Share::permits(2, 4));
    }

    #[test]
    fn a_bad_share_says_what_is_allowed() {
        for (text, said) in [
            ("0/4", "1 to 4 of 4 permits, not 0"),
            ("5/4", "1 to 4 of 4 permits, not 5"),
            ("1/0", "1 to 10000 permits, not 0"),
            ("1/10001", "1 to 10000 permits, not 10001"),
            ("4", "such as `1/4`"),
            ("-1/4", "such as `1/4`"),
            ("", "such as `1/4`"),
        ] {
            let error = text.parse::<Share>().unwrap_err().to_string();
            assert!(error.contains(said), "{text}: {error}");
        }
    }
}
