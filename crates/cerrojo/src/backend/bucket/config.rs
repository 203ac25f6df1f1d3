//! The options of a store in a bucket.

use std::time::Duration;

use crate::{net::url::Parsed, objects::address::Address, spi::CALL_LIMIT};

pub(super) const OPTIONS: &[&str] = &["poll_ms", "clock_margin_ms", "call_limit_ms"];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Config {
    /// The longest pause of a waiter, before jitter. `None`: it depends on the holder's TTL.
    pub(super) poll: Option<Duration>,
    /// By how much the clocks of the store's servers may differ. `None`: they are not trusted at all.
    pub(super) clock_margin: Option<Duration>,
    pub(super) call_limit: Duration,
}

impl Default for Config {
    fn default() -> Self {
        Self { poll: None, clock_margin: Some(Duration::from_secs(10)), call_limit: CALL_LIMIT }
    }
}

impl Config {
    /// Takes its options from the address.
    pub(super) fn of(address: &mut Address) -> Parsed<Self> {
        let mut config = Self::default();
        // A look at a file costs nothing.
        let poll = address.is_folder().then_some(Duration::from_millis(250));
        let options = &mut address.options;
        config.poll = options.number("poll_ms")?.map(Duration::from_millis).or(poll);
        config.call_limit = options.call_limit(config.call_limit)?;
        config.clock_margin = match options.take("clock_margin_ms").as_deref() {
            None => config.clock_margin,
            Some("off") => None,
            Some(text) => {
                let millis =
                    text.parse().map_err(|_| "`clock_margin_ms` must be a number or `off`")?;
                Some(Duration::from_millis(millis))
            }
        };
        Ok(config)
    }

    pub(super) fn longest_pause(&self, holders_ttl: Duration) -> Duration {
        self.poll.unwrap_or((holders_ttl / 6).min(Duration::from_secs(5)))
    }

    pub(super) fn checked(self) -> Parsed<Self> {
        let (poll, day) = (self.longest_pause(Duration::MAX), Duration::from_secs(86_400));
        if !(Duration::from_millis(5)..=Duration::from_secs(3_600)).contains(&poll) {
            return Err(format!(
                "the pause between polls must be from 5 ms to 1 hour, not {poll:?}"
            ));
        }
        match self.clock_margin {
            Some(margin) if margin > day => {
                Err(format!("the clock margin must be at most a day, not {margin:?}"))
            }
            _ => Ok(self),
        }
    }
}
