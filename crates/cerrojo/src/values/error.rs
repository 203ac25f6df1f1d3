//! One error type; its kind says what the caller should do.

use std::{error::Error as StdError, fmt, time::Duration};

use crate::{
    HolderInfo, InvalidName, InvalidShare, InvalidTtl, LockName, WaiterInfo, clock::Instant,
};

/// The result of everything that asks a store.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// What the caller should do, not what the driver said.
#[non_exhaustive]
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ErrorKind {
    /// Someone else held the lock until the deadline. Try again later, or skip the work.
    Contended,
    /// The lease is not ours any more. Stop touching the resource.
    Lost,
    /// The store could not be asked, and nothing was done. Safe to try again.
    ///
    /// A wait reports its last attempt. If an earlier one may have been granted, the locker releases that grant in the background.
    Unavailable,
    /// The request may or may not have taken effect. Assume the worse of the two.
    Indeterminate,
    /// A name, TTL, URL or setting is wrong. Trying again does not help.
    Invalid,
    /// The store's data is inconsistent. An operator must check the store.
    Corrupt,
}

impl ErrorKind {
    /// Whether the same request may succeed later.
    pub(crate) fn may_pass(self) -> bool {
        matches!(self, Self::Unavailable | Self::Indeterminate)
    }

    /// The kind as a metrics label and in JSON.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Contended => "contended",
            Self::Lost => "lost",
            Self::Unavailable => "unavailable",
            Self::Indeterminate => "indeterminate",
            Self::Invalid => "invalid",
            Self::Corrupt => "corrupt",
        }
    }
}

/// What went wrong, and what to do about it.
///
/// `Display` says what was wrong and where; the driver's own error is the [`source`](StdError::source).
pub struct Error(Box<Inner>);

struct Inner {
    kind: ErrorKind,
    message: String,
    name: Option<LockName>,
    holder: Option<HolderInfo>,
    waiter: Option<WaiterInfo>,
    is_waiter_removed: bool,
    other_total: Option<u32>,
    source: Option<Box<dyn StdError + Send + Sync>>,
    /// Whether the message has the source's text in it.
    is_source_told: bool,
    /// Until when the request that has failed may still arrive and take effect, if the store has such a deadline.
    deadline: Option<Instant>,
    retry_at: Option<Instant>,
}

impl Error {
    /// An error of `kind`, with a message that says what was wrong, where, and what to do.
    pub fn new(kind: ErrorKind, message: impl Into<String>) -> Self {
        Self(Box::new(Inner {
            kind,
            message: message.into(),
            name: None,
            holder: None,
            waiter: None,
            is_waiter_removed: false,
            other_total: None,
            source: None,
            is_source_told: false,
            deadline: None,
            retry_at: None,
        }))
    }

    /// Adds the error that caused this one.
    #[must_use]
    pub fn with_source(mut self, source: impl Into<Box<dyn StdError + Send + Sync>>) -> Self {
        self.0.source = Some(source.into());
        self
    }

    /// Adds a cause whose text is in the message already. `source` skips such causes, so a report has each text once.
    pub(crate) fn telling(self, source: impl Into<Box<dyn StdError + Send + Sync>>) -> Self {
        let mut error = self.with_source(source);
        error.0.is_source_told = true;
        error
    }

    /// Adds the deadline that the failed request has carried to the store.
    #[cfg(any(feature = "postgres", feature = "redis"))]
    pub(crate) fn with_deadline(mut self, deadline: Instant) -> Self {
        self.0.deadline = (self.kind() == ErrorKind::Indeterminate).then_some(deadline);
        self
    }

    /// Until when a request with an unknown outcome may still take effect. `None`: no time is known.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        self.0.deadline
    }

    pub(crate) fn with_retry_after(mut self, pause: Duration) -> Self {
        self.0.retry_at = (!pause.is_zero()).then(|| Instant::now() + pause);
        self
    }

    /// How much longer an overloaded store has asked to be left alone. A locker obeys that by itself. Wait for it before you
    /// connect again.
    #[must_use]
    pub fn retry_after(&self) -> Option<Duration> {
        self.0.retry_at.map(Instant::remaining)
    }

    /// Adds the holder of the lock.
    #[must_use]
    pub fn with_holder(mut self, holder: Option<HolderInfo>) -> Self {
        self.0.holder = holder;
        self
    }

    /// Adds the waiter that keeps the request out.
    #[must_use]
    pub fn with_waiter(mut self, waiter: Option<WaiterInfo>) -> Self {
        self.0.waiter = waiter;
        self
    }

    /// Adds the name that was refused.
    pub(crate) fn about(mut self, name: &LockName) -> Self {
        self.0.name = Some(name.clone());
        self
    }

    pub(crate) fn of_removed_waiter(mut self) -> Self {
        self.0.is_waiter_removed = true;
        self
    }

    pub(crate) fn with_other_total(mut self, total: u32) -> Self {
        self.0.other_total = Some(total);
        self
    }

    /// Puts this text before the error's message.
    pub(crate) fn prefixed(mut self, text: &str) -> Self {
        self.0.message.insert_str(0, text);
        self
    }

    /// What the caller should do.
    #[must_use]
    pub fn kind(&self) -> ErrorKind {
        self.0.kind
    }

    /// The holder of the lock when the request was refused, if the store can tell.
    #[must_use]
    pub fn holder(&self) -> Option<&HolderInfo> {
        self.0.holder.as_ref()
    }

    /// The earlier waiter that kept the request out, if the holders would have let it in.
    #[must_use]
    pub fn waiter(&self) -> Option<&WaiterInfo> {
        self.0.waiter.as_ref()
    }

    /// The name that was refused as [`ErrorKind::Contended`]. It tells which one of several names that was.
    #[must_use]
    pub fn name(&self) -> Option<&LockName> {
        self.0.name.as_ref()
    }

    /// Whether the wait was ended by [`Locker::break_waiter`](crate::Locker::break_waiter).
    #[must_use]
    pub fn is_waiter_removed(&self) -> bool {
        self.0.is_waiter_removed
    }

    /// The number of permits that the name is in use with, if the request is [`ErrorKind::Invalid`] because it names another.
    #[must_use]
    pub fn other_total(&self) -> Option<u32> {
        self.0.other_total
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.message)?;
        match (&self.0.waiter, &self.0.holder) {
            (Some(waiter), _) => write!(f, ": an earlier waiter comes first: {waiter}"),
            (None, Some(holder)) => write!(f, ": {holder}"),
            (None, None) => Ok(()),
        }
    }
}

/// For people, since `unwrap` and `main` show it: the kind, the message, and all causes.
impl fmt::Debug for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}: {self}", self.kind())?;
        causes(self.source()).try_for_each(|cause| write!(f, ": {cause}"))
    }
}

impl StdError for Error {
    fn source(&self) -> Option<&(dyn StdError + 'static)> {
        let source = self.0.source.as_deref().map(|source| source as &(dyn StdError + 'static));
        if !self.0.is_source_told {
            return source;
        }
        causes(source).find(|cause| !self.0.message.contains(&cause.to_string()))
    }
}

fn causes<'a>(
    first: Option<&'a (dyn StdError + 'static)>,
) -> impl Iterator<Item = &'a (dyn StdError + 'static)> {
    std::iter::successors(first, |cause| (*cause).source())
}

impl From<InvalidName> for Error {
    fn from(why: InvalidName) -> Self {
        Self::new(ErrorKind::Invalid, why.to_string())
    }
}

impl From<InvalidShare> for Error {
    fn from(why: InvalidShare) -> Self {
        Self::new(ErrorKind::Invalid, why.to_string())
    }
}

impl From<InvalidTtl> for Error {
    fn from(why: InvalidTtl) -> Self {
        Self::new(ErrorKind::Invalid, why.to_string())
    }
}

impl From<std::convert::Infallible> for Error {
    fn from(never: std::convert::Infallible) -> Self {
        match never {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refused() -> std::io::Error {
        std::io::Error::other("connection refused")
    }

    #[test]
    fn unwrap_shows_the_kind_and_each_text_once() {
        let error = Error::new(ErrorKind::Unavailable, "no answer").with_source(refused());
        assert_eq!(format!("{error:?}"), "Unavailable: no answer: connection refused");
    }

    #[test]
    fn a_source_whose_text_is_in_the_message_is_skipped() {
        let inner = Error::new(ErrorKind::Unavailable, "a: connection refused");
        let inner = inner.telling(refused());
        assert!(inner.source().is_none());
        let outer = Error::new(ErrorKind::Indeterminate, "b").with_source(inner);
        assert_eq!(format!("{outer:?}"), "Indeterminate: b: a: connection refused");
    }
}
