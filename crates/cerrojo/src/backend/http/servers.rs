//! Which server is asked, and what its latest answers have shown.

use std::{sync::Arc, time::Duration};

use super::{
    channel::{Channel, Version},
    config::Config,
    error::Failed,
};
use crate::{clock::Instant, runtime::mutex::Mutex};

/// For how long the slowest answer counts, although later ones are quicker.
const SLOW_FOR: Duration = Duration::from_secs(5);
/// For how long a server that was silent is expected behind the same address.
const SILENT_FOR: Duration = Duration::from_secs(30);

pub(super) struct Servers {
    version: Version,
    state: Mutex<State>,
}

struct State {
    /// The index of the current server.
    current: usize,
    channel: Option<Arc<Channel>>,
    /// By how much the slowest answer was late, and from when the next one replaces it.
    slowest: (Duration, Instant),
    heard_at: Instant,
    is_wary_until: Instant,
}

impl Servers {
    pub(super) fn new(version: Version) -> Self {
        let now = Instant::now();
        let state = State {
            current: 0,
            channel: None,
            slowest: (Duration::ZERO, now),
            heard_at: now,
            is_wary_until: now,
        };
        Self { version, state: Mutex::new(state) }
    }

    /// The same current server, with no connection yet.
    pub(super) fn anew(&self) -> Self {
        let servers = Self::new(self.version);
        servers.state.lock().current = self.state.lock().current;
        servers
    }

    pub(super) fn channel(&self, config: &Config) -> Result<Arc<Channel>, Failed> {
        let mut state = self.state.lock();
        if let Some(channel) = &state.channel {
            return Ok(Arc::clone(channel));
        }
        let index = state.current % config.servers.len();
        let server = config.servers.get(index).cloned().unwrap_or_default();
        match Channel::new(config, (index, &server), self.version) {
            Ok(channel) => Ok(Arc::clone(state.channel.insert(Arc::new(channel)))),
            Err(error) => Err(Failed::at(&server, error)),
        }
    }

    /// The next request goes to the next server, or on a new connection to the only one. Open requests go on.
    pub(super) fn give_up(&self, channel: &Arc<Channel>) {
        let mut state = self.state.lock();
        if state.channel.take_if(|current| Arc::ptr_eq(current, channel)).is_some() {
            state.current = channel.index + 1;
        }
    }

    /// The next request goes on this channel.
    pub(super) fn prefer(&self, channel: &Arc<Channel>) {
        let mut state = self.state.lock();
        (state.current, state.channel) = (channel.index, Some(Arc::clone(channel)));
    }

    pub(super) fn note_heard(&self) {
        self.state.lock().heard_at = Instant::now();
    }

    /// When a server last showed that it works on requests.
    pub(super) fn heard_at(&self) -> Instant {
        self.state.lock().heard_at
    }

    /// Records an answer that came so long after it was due.
    pub(super) fn note_delay(&self, late_by: Duration) {
        let (mut state, now) = (self.state.lock(), Instant::now());
        if late_by >= state.slowest.0 || now >= state.slowest.1 {
            state.slowest = (late_by, now + SLOW_FOR);
        }
    }

    /// By how much a healthy server may be late at present. Copies of requests would only add to the load of a slow one.
    pub(super) fn usual_delay(&self) -> Duration {
        self.state.lock().slowest.0 * 2
    }

    /// Records that a copy was answered while an earlier request was not.
    pub(super) fn note_silence(&self) {
        self.state.lock().is_wary_until = Instant::now() + SILENT_FOR;
    }

    /// Whether a balancer may still have a frozen server behind it.
    pub(super) fn is_wary(&self) -> bool {
        Instant::now() < self.state.lock().is_wary_until
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clock;

    /// A holder renews less often than the slowest answer is kept.
    #[tokio::test(start_paused = true)]
    async fn a_slow_answer_counts_until_a_later_one_is_quick() {
        let (servers, second) = (Servers::new(Version::Http1), Duration::from_secs(1));
        servers.note_delay(second);
        servers.note_delay(Duration::ZERO);
        clock::sleep(SLOW_FOR * 2).await;
        assert_eq!(servers.usual_delay(), second * 2);
        servers.note_delay(Duration::ZERO);
        assert_eq!(servers.usual_delay(), Duration::ZERO);
    }
}
