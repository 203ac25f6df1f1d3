//! Tokens as a resource receives them.

use std::{num::NonZeroU64, str::FromStr};

use crate::FencingToken;

/// A token as a resource received it, not yet admitted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PresentedToken(NonZeroU64);

/// Why a number or a text cannot be a token.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a fencing token is a number from 1 to {max}, not `{0}`", max = FencingToken::MAX)]
pub struct NotAToken(String);

/// The presented token is smaller than one that was admitted before: its holder has been overtaken.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("stale: token {presented} was presented, {highest} has been admitted already")]
pub struct Stale {
    /// The token that was refused.
    pub presented: u64,
    /// The greatest token that was admitted.
    pub highest: u64,
}

impl PresentedToken {
    /// The number that was presented.
    #[must_use]
    pub fn get(self) -> u64 {
        self.0.get()
    }
}

impl From<FencingToken> for PresentedToken {
    fn from(token: FencingToken) -> Self {
        Self(NonZeroU64::MIN.saturating_add(token.get() - 1))
    }
}

impl TryFrom<u64> for PresentedToken {
    type Error = NotAToken;

    fn try_from(number: u64) -> Result<Self, NotAToken> {
        let token = NonZeroU64::new(number).filter(|token| token.get() <= FencingToken::MAX);
        token.map(Self).ok_or_else(|| NotAToken(number.to_string()))
    }
}

/// As [`FencingToken`] displays: digits without a sign or leading zeros.
impl FromStr for PresentedToken {
    type Err = NotAToken;

    fn from_str(text: &str) -> Result<Self, NotAToken> {
        let plain = text.bytes().all(|byte| byte.is_ascii_digit()) && !text.starts_with('0');
        let number = text.parse().ok().filter(|_| plain);
        number.and_then(|number: u64| number.try_into().ok()).ok_or_else(|| NotAToken(text.into()))
    }
}

impl std::fmt::Display for PresentedToken {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        std::fmt::Display::fmt(&self.0, f)
    }
}
