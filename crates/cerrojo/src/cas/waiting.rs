//! A request's way to its grant.

use std::{pin::pin, sync::Arc, time::Duration};

use super::{change::Call, lease::EngineLease, records::Records, store::Store};
use crate::{
    ErrorKind, Result,
    clock::{self, Instant},
    runtime::rng,
    spi::{Acquired, Refusal, Request},
};

/// Asks again after each refusal, until the request's deadline. By default the pauses grow from 1 s to 5 s, each by half.
///
/// The waiter wakes earlier when a lease that it has watched ends, or when its own client frees the name.
pub(super) async fn acquire<R: Records>(
    store: &Arc<Store<R>>,
    request: &Request,
) -> Result<Acquired<EngineLease<R>>> {
    let slot = store.slots.of(request.name());
    let (mut pause, mut fresh_after) = (Duration::ZERO, Instant::now());
    loop {
        let is_last = !request.is_waiting();
        let freed = pin!(slot.freed.notified());
        let call = Call::of_newcomer(if is_last { Instant::now() } else { fresh_after });
        let changed = store.change(&slot, call, |draft| draft.acquire(request)).await;
        if changed.as_ref().is_err_and(|error| error.kind() == ErrorKind::Unavailable) {
            // The keeper asks again within a second. A store in trouble must not be polled faster than before.
            request.while_waiting(clock::sleep(pause * 2)).await;
        }
        let changed = changed?;
        let Some(blocked) = changed.value? else {
            let asked = (request.owner(), request.ttl());
            return EngineLease::new(store, &slot, asked, changed.written).map(Acquired::Granted);
        };
        // A look that another waiter of this client makes from now on serves this one too.
        fresh_after = Instant::now();
        pause = next_pause(pause, store.settings.longest_pause(blocked.ttl));
        let due = blocked.ends_at.min(fresh_after + with_jitter(pause));
        if !is_last {
            request.while_queued(clock::until(due, freed)).await;
        }
        if is_last || request.is_cancelled() {
            return Ok(Acquired::Refused(Refusal::by(blocked.holder)));
        }
    }
}

/// How long a waiter with this longest pause may need to take a free lock: the pause with its jitter, a look, and a write.
pub(super) fn time_to_win(longest: Duration) -> Duration {
    longest * 13 / 10 + Duration::from_millis(500)
}

/// The first pause is a fifth of the longest, and each later one grows by half.
fn next_pause(last: Duration, longest: Duration) -> Duration {
    (last * 3 / 2).clamp(longest / 5, longest)
}

/// A random time from 70 % to 130 % of the pause.
fn with_jitter(pause: Duration) -> Duration {
    pause / 10 + rng::jitter(pause * 6 / 5)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_waiter_polls_720_times_an_hour() {
        let next = |last: &Duration| Some(next_pause(*last, Duration::from_secs(5)));
        let pauses = std::iter::successors(Some(Duration::ZERO), next).skip(1);
        let millis: Vec<_> = pauses.clone().take(6).map(|pause| pause.as_millis()).collect();
        assert_eq!(millis, [1_000, 1_500, 2_250, 3_375, 5_000, 5_000]);
        let secs = pauses.take(720).map(with_jitter).sum::<Duration>().as_secs();
        assert!((3_400..3_800).contains(&secs), "{secs} s");
    }
}
