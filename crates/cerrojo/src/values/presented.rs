//! Tokens as a resource receives them.

use std::{num::NonZeroU64, str::FromStr};

use crate::{Claim, Error, ErrorKind, FencingToken, Share, StoreId};

/// A token as a resource received it, not yet admitted.
///
/// One that is made from a reader's guard is [a reader's](Self::as_reader). One that is made from a number or a text is not.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PresentedToken {
    number: NonZeroU64,
    is_reader: bool,
}

/// A token with the id of the store that granted it. Every fence takes one, by its method `under`.
///
/// It is made from `&guard`, from a pair `(token, store_id)`, or [from text](Self::parse).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct PresentedGrant {
    /// The fencing token.
    pub token: PresentedToken,
    /// The store that granted the token.
    pub store: StoreId,
}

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

/// A reader's token was presented for a write. The fence was not changed.
#[non_exhaustive]
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "token {presented} is a reader's and cannot write: the lock is shared, or was downgraded. \
     Acquire it exclusively to write"
)]
pub struct ReadOnly {
    /// The token that was refused.
    pub presented: u64,
}

impl PresentedToken {
    /// The number that was presented.
    #[must_use]
    pub fn get(self) -> u64 {
        self.number.get()
    }

    /// Marks this token as a reader's: its reads do not refuse other readers, and its writes are refused.
    ///
    /// It is not equal to the bare token, and its text is the number alone.
    #[must_use]
    pub fn as_reader(self) -> Self {
        Self { is_reader: true, ..self }
    }

    /// Whether this is [a reader's](Self::as_reader) token.
    #[must_use]
    pub fn is_reader(self) -> bool {
        self.is_reader
    }

    /// The token, if it may write. Files, logs and tables ask this themselves; a fence of your own does so before a write.
    ///
    /// # Errors
    ///
    /// [`ReadOnly`] for a reader's token.
    pub fn for_write(self) -> Result<Self, ReadOnly> {
        if self.is_reader { Err(ReadOnly { presented: self.get() }) } else { Ok(self) }
    }

    /// A holder of permits may write, so its token is a bare one.
    pub(crate) fn of_hold(token: FencingToken, share: Share) -> Self {
        Self { is_reader: share == Share::Shared, ..token.into() }
    }

    fn bare(number: NonZeroU64) -> Self {
        Self { number, is_reader: false }
    }
}

impl From<FencingToken> for PresentedToken {
    fn from(token: FencingToken) -> Self {
        Self::bare(NonZeroU64::MIN.saturating_add(token.get() - 1))
    }
}

impl TryFrom<u64> for PresentedToken {
    type Error = NotAToken;

    fn try_from(number: u64) -> Result<Self, NotAToken> {
        let token = NonZeroU64::new(number).filter(|token| token.get() <= FencingToken::MAX);
        token.map(Self::bare).ok_or_else(|| NotAToken(number.to_string()))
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
        std::fmt::Display::fmt(&self.number, f)
    }
}

impl PresentedGrant {
    /// Reads a token and a store id that came as text: in headers, in files, or in `CERROJO_TOKEN` and `CERROJO_STORE_ID`.
    ///
    /// Spaces, line ends, quotes and a byte-order mark around them are ignored.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Invalid`], which says which of the two is wrong.
    pub fn parse(token: &str, store_id: &str) -> Result<Self, Error> {
        let is_around = |c: char| c.is_whitespace() || matches!(c, '"' | '\'' | '\u{feff}');
        let invalid = |message| Error::new(ErrorKind::Invalid, message);
        let bad_token = |_| invalid(NotAToken(token.escape_debug().to_string()).to_string());
        let bad_store =
            |_| invalid(format!("a store id is 32 hexadecimal digits, not {store_id:?}"));
        Ok(Self {
            token: token.trim_matches(is_around).parse().map_err(bad_token)?,
            store: store_id.trim_matches(is_around).parse().map_err(bad_store)?,
        })
    }

    /// Marks this grant as a reader's: see [`PresentedToken::as_reader`].
    #[must_use]
    pub fn as_reader(self) -> Self {
        Self { token: self.token.as_reader(), ..self }
    }
}

impl<T: Into<PresentedToken>> From<(T, StoreId)> for PresentedGrant {
    fn from((token, store): (T, StoreId)) -> Self {
        Self { token: token.into(), store }
    }
}

impl From<&Claim> for PresentedGrant {
    fn from(claim: &Claim) -> Self {
        (PresentedToken::of_hold(claim.token, claim.share), claim.store).into()
    }
}

impl From<PresentedGrant> for PresentedToken {
    fn from(grant: PresentedGrant) -> Self {
        grant.token
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn token(number: u64) -> PresentedToken {
        number.try_into().unwrap()
    }

    #[test]
    fn numbers_that_are_no_tokens_are_refused() {
        for number in [0, FencingToken::MAX + 1, u64::MAX] {
            assert_eq!(PresentedToken::try_from(number), Err(NotAToken(number.to_string())));
        }
    }

    #[test]
    fn a_token_is_read_as_it_is_displayed_and_in_no_other_way() {
        for number in [1, 10, FencingToken::MAX] {
            assert_eq!(token(number).to_string().parse(), Ok(token(number)));
        }
        for text in ["", "0", "007", "+7", "-7", " 7", "7 ", "7.0", "0x7", "9223372036854775808"] {
            assert_eq!(text.parse::<PresentedToken>(), Err(NotAToken(text.into())));
        }
    }
}
