//! A request's way to its grant: when it looks at the record again, and how it leaves. `queue.rs` has the rules of the queue.

use std::{num::NonZeroU64, pin::pin, sync::Arc, time::Duration};

use super::{
    change::Call,
    draft::{Blocked, Decision, Draft, Stay, Turn},
    lease::EngineLease,
    queue::Asker,
    records::{Place, Records},
    slot::Slot,
    store::Store,
};
use crate::{
    ErrorKind, Result,
    clock::{self, Instant},
    runtime::{
        backoff::{Backoff, Pauses},
        rng,
    },
    spi::{Acquired, Refusal, Request},
};

/// When a term ends, each waiter acts this much later than the one before it. So one write does the work of all.
const STAGGER: Duration = Duration::from_millis(20);
const STAGGER_MAX: Duration = Duration::from_millis(200);
/// The pauses before the next try to join, if the store limits the rate of writes. The holder needs those writes more.
const JOIN_PAUSES: Pauses = Pauses::millis(4_000, 120_000);

/// Asks again after each refusal, until the request's deadline.
pub(super) async fn acquire<R: Records>(
    store: &Arc<Store<R>>,
    request: &Request,
) -> Result<Acquired<EngineLease<R>>> {
    let slot = store.slots.of(request.name());
    let asker = Asker { owner: store.stored(request.owner()), share: request.share() };
    let mut waiter = Waiter {
        store,
        slot: &slot,
        request,
        asker,
        pause: Duration::ZERO,
        place: Place { ahead: usize::MAX, since: Instant::now() },
        joins: Backoff::default(),
        joins_from: Instant::now(),
        token: None,
    };
    let (mut call, mut last) = (Call::of_newcomer(Instant::now()), None::<Blocked>);
    while !(request.keeps_place() || request.is_cancelled() && last.is_some()) {
        let is_last = !request.is_waiting();
        let freed = pin!(slot.freed.notified());
        if is_last {
            call = Call::of_newcomer(Instant::now());
        }
        let (stay, mut is_throttled) = (waiter.stay(is_last), false);
        let step = |draft: &mut Draft<'_>| {
            is_throttled |= draft.is_throttled;
            draft.acquire(request, asker, stay)
        };
        let changed = match store.change(&slot, call, step).await {
            Ok(changed) => changed,
            Err(error) => {
                if error.kind() == ErrorKind::Unavailable {
                    waiter.spare_the_store().await;
                }
                return Err(error);
            }
        };
        let has_written = changed.written.is_some();
        let blocked = match changed.value? {
            Turn::Granted => {
                let lease = EngineLease::new(
                    store,
                    &slot,
                    (request.owner(), request.ttl()),
                    changed.written,
                );
                return lease.map(Acquired::Granted);
            }
            Turn::Removed => return Ok(Acquired::Refused(Refusal::removed())),
            Turn::Blocked(blocked) if is_last => {
                return Ok(Acquired::Refused(blocked.into_refusal()));
            }
            Turn::Blocked(blocked) => last.insert(*blocked),
        };
        waiter.plan_join(blocked, is_throttled);
        // The terms that the write has started are known only now.
        call = if has_written { Call::from_memory() } else { waiter.wait(blocked, freed).await };
    }
    waiter.leave().await;
    Ok(Acquired::Refused(last.map(Blocked::into_refusal).unwrap_or_default()))
}

struct Waiter<'a, R: Records> {
    store: &'a Store<R>,
    slot: &'a Slot<R::Version>,
    request: &'a Request,
    asker: Asker,
    /// The last pause between two looks.
    pause: Duration,
    /// Where it stood at the last look.
    place: Place,
    joins: Backoff,
    joins_from: Instant,
    /// The token of the latest grant at the last look.
    token: Option<NonZeroU64>,
}

impl<R: Records> Waiter<'_, R> {
    fn stay(&self, is_last: bool) -> Stay {
        let answer_limit = self.store.settings.answer_limit(self.request.ttl());
        let may_join = self.store.settings.has_queue() && Instant::now() >= self.joins_from;
        match is_last {
            true => Stay::No,
            false => Stay::Yes { answer_limit, may_join },
        }
    }

    /// A new grant shows that holders get their writes, so the pauses start anew. Otherwise the request that has waited longest would
    /// have the worst chance to join.
    fn plan_join(&mut self, blocked: &Blocked, is_throttled: bool) {
        if std::mem::replace(&mut self.token, blocked.token) != blocked.token {
            (self.joins, self.joins_from) = (Backoff::default(), Instant::now());
        }
        if is_throttled {
            self.joins_from = Instant::now() + self.joins.next(JOIN_PAUSES);
        }
    }

    /// Waits for a change, for the end of a term, or for the next poll. Says what the next call may rely on.
    ///
    /// By default the pauses grow from 1 s to 5 s, each by half. They start anew when the waiter moves up.
    async fn wait(&mut self, blocked: &Blocked, freed: impl Future<Output = ()>) -> Call {
        // A look that another waiter of this client makes from now on serves this one too.
        let (now, settings) = (Instant::now(), &self.store.settings);
        if std::mem::replace(&mut self.place.ahead, blocked.place) > blocked.place {
            (self.pause, self.place.since) = (Duration::ZERO, now);
        }
        self.pause =
            next_pause(self.pause, settings.longest_pause(self.request.ttl(), blocked.ttl));
        let stagger = STAGGER.saturating_mul(blocked.place.try_into().unwrap_or(u32::MAX));
        let poll_at = now + with_jitter(self.pause);
        let due = blocked.acts_at.map_or(poll_at, |at| poll_at.min(at + stagger.min(STAGGER_MAX)));
        let is_pushed = async {
            tokio::select! {
                () = freed => false,
                is_known = self.store.next_version(self.slot, blocked.seen, self.place) => is_known,
            }
        };
        match self.request.while_queued(clock::until(due, is_pushed)).await {
            Some(Ok(true)) => Call::from_memory(),
            _ => Call::of_newcomer(now),
        }
    }

    /// The keeper asks again within a second. A store in trouble must not be polled faster than before.
    async fn spare_the_store(&self) {
        let pushed = self.store.settings.answer_limit;
        let pause = pushed.map_or(self.pause * 2, |limit| self.pause.min(limit));
        self.request.while_waiting(clock::sleep(pause)).await;
    }

    /// If this fails, the place ends like that of a dead waiter. So does a kept place that no other request takes.
    async fn leave(&self) {
        if self.request.keeps_place() {
            return;
        }
        let step = |draft: &mut Draft<'_>| {
            draft.queue.leave(self.asker.owner, Some(self.asker.share));
            Decision::write_if(draft.queue.is_changed(), ())
        };
        match self.store.change(self.slot, Call::from_memory(), step).await {
            Ok(changed) => changed.written.iter().for_each(|_| self.slot.freed.notify_waiters()),
            Err(error) => {
                tell!(debug, lock = self.slot.name.as_str(), %error, "a waiter could not leave the queue");
            }
        }
    }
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
