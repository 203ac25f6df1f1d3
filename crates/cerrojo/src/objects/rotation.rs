//! Decides whether a request whose credentials were refused is worth another try. The transport and the cache of credentials share this.

use std::time::Duration;

use super::refusal::Refusal;
use crate::clock::Instant;

/// After this time, another refusal may come from a later rotation of the keys.
const REMEMBERED: Duration = Duration::from_secs(60);

/// Decides whether a request whose credentials were refused is worth a retry. The transport and the cache of credentials share
/// it.
#[derive(Default)]
pub(super) struct Rotation {
    /// How many refreshes have succeeded. It stays 0 for credentials that never change.
    refreshes: u64,
    /// The bucket has refused the credentials, and the cache does not know it yet.
    is_refresh_wanted: bool,
    /// The time of the first refusal, and the number of refreshes before its request.
    first_refusal: Option<(Instant, u64)>,
}

impl Rotation {
    pub(super) fn refreshes(&self) -> u64 {
        self.refreshes
    }

    pub(super) fn count_refresh(&mut self) {
        self.refreshes += 1;
    }

    /// Whether the bucket has refused the credentials since the last call.
    pub(super) fn take_refusal(&mut self) -> bool {
        std::mem::take(&mut self.is_refresh_wanted)
    }

    /// Notes the refusal of a request that was sent after so many `refreshes`. Returns whether new credentials may still help.
    ///
    /// Keys that have worked may have been rotated. If the next ones are refused too, something else is wrong.
    pub(super) fn note(&mut self, refusal: &Refusal, refreshes: u64, has_worked: bool) -> bool {
        if refreshes == 0 || !refusal.is_of_credentials() {
            return false;
        }
        let now = Instant::now();
        self.is_refresh_wanted = true;
        self.first_refusal.take_if(|(at, _)| now.since(*at) > REMEMBERED);
        let (_, at_first) = *self.first_refusal.get_or_insert((now, refreshes));
        refusal.is_of_expiry() || has_worked && refreshes <= at_first
    }
}
