//! What differs between the stores of the engine, beside their requests.

use std::time::Duration;

use crate::{
    LockName, OwnerId, Ttl,
    net::request::Patience,
    spi::{CALL_LIMIT, PLACE_KEPT},
};

const DAY: Duration = Duration::from_secs(86_400);

/// The settings of an [`Engine`](super::Engine).
#[non_exhaustive]
#[derive(Clone, Debug)]
pub struct Settings {
    /// The backend's [short name](crate::spi::Backend::kind).
    pub kind: &'static str,
    /// Names the store in messages. It must have no secret.
    pub url: String,
    /// A waiter's longest pause between two reads: from 5 ms to 1 hour. Default: a sixth of the holder's TTL, at most 5 s. Its own TTL
    /// counts instead if that is shorter, but as no less than 2 s.
    pub poll: Option<Duration>,
    /// The time in which a waiter sees a change and writes, if the store [tells of changes](super::Records::changed). A waiter that
    /// takes longer when its turn comes loses its place. Default: the longest pause with its jitter and 1.5 s more, from 2 s to 7 s.
    pub answer_limit: Option<Duration>,
    /// A lock's record that is longer than this takes no further holder or waiter. Let the store allow a quarter more. Default: no limit.
    pub text_bytes_max: usize,
    /// By how much the clocks of the store's servers may differ or jump: at most a day. `None`: they end no lease. Default: 10 s.
    pub clock_margin: Option<Duration>,
    /// The time limit of one call, with its retries. Default: [`CALL_LIMIT`].
    pub call_limit: Duration,
    /// For how long a lock must have been free before a prune deletes its record. Default: a day. A floor from a clock
    /// would have to go back as far to repeat a token.
    pub prune_after: Duration,
    /// The floors come from a clock. Each grant then takes its floor from a read of the same call, so that tokens go on rising when
    /// the store loses its last writes. Default: false, and a client that knows the record may grant without a read.
    pub has_floors_by_clock: bool,
    /// Makes of an owner id what the records have in its place. If others can read them, return a hash, but keep the first four
    /// bytes, which are shown. All clients of a store must agree on it. Default: the id itself.
    pub stored_owner: fn(OwnerId) -> OwnerId,
    /// The locks are shared with another library, whose waiters need this time to take a free one. There is no queue, no reader
    /// and no permit, and a prune leaves the locks alone.
    pub(crate) foreign_turn: Option<Duration>,
    /// The store gives no floors. A record's first version has no token, and the time of its write stands for it.
    pub(crate) has_tokens_by_time: bool,
    /// Where an operator finds the record of a lock, if the name does not tell.
    pub(crate) place_of: Option<fn(&str, &LockName) -> String>,
}

impl Settings {
    /// The defaults, for a backend of this kind and the store at this URL.
    #[must_use]
    pub fn new(kind: &'static str, url: impl Into<String>) -> Self {
        Self {
            kind,
            url: url.into(),
            poll: None,
            answer_limit: None,
            text_bytes_max: usize::MAX,
            clock_margin: Some(Duration::from_secs(10)),
            call_limit: CALL_LIMIT,
            prune_after: DAY,
            has_floors_by_clock: false,
            stored_owner: std::convert::identity,
            foreign_turn: None,
            has_tokens_by_time: false,
            place_of: None,
        }
    }

    /// Takes the options `poll_ms`, `clock_margin_ms` and `call_limit_ms` from a URL.
    #[cfg(any(feature = "kubernetes", feature = "mysql", feature = "object-store"))]
    pub(crate) fn take_options(
        &mut self,
        options: &mut crate::net::url::UrlOptions,
    ) -> Result<(), String> {
        self.poll = options.number("poll_ms")?.map(Duration::from_millis).or(self.poll);
        self.call_limit = options.call_limit(self.call_limit)?;
        self.clock_margin = options.millis_or_off("clock_margin_ms", self.clock_margin)?;
        Ok(())
    }

    pub(crate) fn patience(&self) -> Patience {
        Patience::of(self.call_limit)
    }

    /// A waiter's longest pause, before jitter. Its own TTL counts too, since its answer limit must hold behind any holder.
    pub(super) fn longest_pause(&self, own: Ttl, holders_ttl: Duration) -> Duration {
        let ttl = holders_ttl.min(own.get().max(Duration::from_secs(2)));
        self.poll.unwrap_or((ttl / 6).min(Duration::from_secs(5)))
    }

    /// A dead waiter delays others by this time, so a long pause between polls does not lengthen it.
    pub(super) fn answer_limit(&self, own: Ttl) -> Duration {
        let pause = self.longest_pause(own, Duration::MAX);
        let by_polls = pause * 13 / 10 + Duration::from_millis(1_500);
        self.answer_limit.unwrap_or(by_polls.min(Duration::from_secs(7))).max(PLACE_KEPT)
    }

    pub(super) fn has_queue(&self) -> bool {
        self.foreign_turn.is_none()
    }

    pub(super) fn is_full(&self, text: &str) -> bool {
        text.len() > self.text_bytes_max
    }

    pub(crate) fn check(&self) -> Result<(), String> {
        let allowed = Duration::from_millis(5)..=Duration::from_secs(3_600);
        if let Some(poll) = self.poll.filter(|poll| !allowed.contains(poll)) {
            return Err(format!(
                "the pause between polls must be from 5 ms to 1 hour, not {poll:?}"
            ));
        }
        match self.clock_margin {
            Some(margin) if margin > DAY => {
                Err(format!("the clock margin must be at most a day, not {margin:?}"))
            }
            _ => Ok(()),
        }
    }
}
