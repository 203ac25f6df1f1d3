//! One round of votes, and the pause before the next.

use std::{sync::Arc, time::Duration};

use futures_util::StreamExt;

use super::{
    ballot::{Late, Tally, finish_in_background, until_decided},
    client::{QueueAction, RedlockClient, RedlockLease, Release},
    node::{Version, VersionMatch},
    owners::OpenRound,
};
use crate::{
    Drift, LockName, OwnerId, Result, Ttl,
    backend::redis::{
        Format,
        format::shown,
        timing::{POLL, next_tick},
    },
    clock::{self, Instant},
    runtime::{
        backoff::{Backoff, Pauses},
        process::spawn_confined,
        rng,
    },
    spi::{Request, terms::Terms, waiters::Waiter},
};

/// The pause after a round without a winner, at first and at most. Slow rounds get up to four times as long.
const RETRY: Pauses = Pauses::millis(1, 250);
/// The pauses between the attempts to release a failed round.
const RELEASE_RETRY: Pauses = Pauses::millis(100, 2_000);
/// While a node is in quarantine: how often a waiter checks whether a failed node is back.
const BACK: Duration = Duration::from_secs(1);

/// One wait. All its rounds use the same entry in the nodes' queues.
pub(super) struct QueueEntry {
    /// None: it does not wait.
    pub(super) id: Option<Vec<u8>>,
    pub(super) waiter: Option<Waiter>,
    backoff: Backoff,
}

/// A round that was no grant.
pub(super) struct Failed {
    pub(super) tally: Tally,
    pub(super) late: Late,
    /// Whether its votes may remain, and the other nodes that have voted are no majority.
    pub(super) may_block: bool,
    /// Whether the holder that refused it is an earlier round of its request.
    pub(super) is_own_holder: bool,
    took: Duration,
}

/// The owner of the next round: a new one, which is shown as the last one was. No format shows more than six bytes.
pub(super) fn next_owner(last: OwnerId) -> OwnerId {
    let mut bytes = *OwnerId::random().as_bytes();
    bytes[..6].copy_from_slice(&last.as_bytes()[..6]);
    OwnerId::from_bytes(bytes)
}

impl RedlockClient {
    /// One round of votes. Unless the lock is granted, the votes are released.
    pub(super) async fn round(
        self: &Arc<Self>,
        request: &Request,
        owner: OwnerId,
        queue_id: Option<&[u8]>,
    ) -> Result<RedlockLease, Box<Failed>> {
        let counted_from = Instant::now();
        let (name, ttl, identity) = (request.name(), request.ttl(), request.identity());
        let terms = Terms { share: request.share(), ..Terms::new(name, owner, ttl, counted_from) };
        let (limit, ask) = (self.limit(ttl), self.ask_for(&terms, identity, queue_id));
        // Read before the votes: these rounds may be released just after they have refused this one.
        let earlier = self.owners.rounds_of(request.owner());
        // The clean-up after a dropped request knows the request's owner, and no other.
        let list = || self.owners.open(request.owner(), owner);
        let open = (owner != request.owner()).then(list);
        let mut asked = self.ask_all(|node| {
            let ask = Arc::clone(&ask);
            async move { node.acquire(limit, &ask).await }
        });
        let mut tally = Tally::new(self.count());
        let node = |number: usize| self.nodes.get(number).map_or("", |node| &node.endpoint);
        // The last votes may show a holder where the first ones look like a split.
        let owner_len = self.format.owner_len();
        let count =
            |number, vote| tally.count(number, node(number), vote) && !tally.is_split(owner_len);
        until_decided(&mut asked, count).await;
        let late = Late::of(&tally.voted, asked);
        if tally.has_quorum() && self.is_worth_it(counted_from, ttl) {
            open.into_iter().for_each(OpenRound::end);
            let share = tally.share(terms.share);
            return Ok(RedlockLease {
                store: Arc::clone(self),
                terms: Terms { share, ..terms },
                identity: Arc::clone(identity),
                version: Version::first(),
                queue_id: queue_id.map(<[u8]>::to_vec),
                late,
            });
        }
        let took = Instant::now().since(counted_from);
        let left = self.withdraw(request, owner, &late, tally.touched()).await;
        let usable = tally.voted.iter().filter(|number| !left.contains(number)).count();
        let may_block = !left.is_empty() && usable < self.count().quorum();
        // A shared owner finds these votes when it asks again, or releases them itself.
        if may_block && !request.is_owner_shared() {
            let (client, name) = (Arc::clone(self), name.clone());
            let (open, asker) = (open.unwrap_or_else(list), request.owner());
            spawn_confined(async move {
                client.withdraw_later(&name, owner, ttl, left).await;
                client.owners.note_spent(asker);
                open.end();
            });
        } else {
            open.into_iter().for_each(OpenRound::end);
        }
        let holder = tally.holder(owner_len).map(|seen| seen.owner(owner_len));
        let is_own_holder = earlier.iter().any(|round| holder == Some(&self.format.owner(*round)));
        Err(Box::new(Failed { tally, late, may_block, is_own_holder, took }))
    }

    /// Whether enough is left of the validity to be used.
    fn is_worth_it(&self, counted_from: Instant, ttl: Ttl) -> bool {
        let elapsed = Instant::now().since(counted_from);
        let left = ttl.get().saturating_sub(Drift::default().of(ttl.get())).saturating_sub(elapsed);
        left >= self.settings.validity_min()
    }

    /// Releases a failed round on all nodes, on each after its vote.
    ///
    /// Waits for the nodes that voted, so that the next round does not conflict with this one. Returns those of `touched` that
    /// may still have the vote.
    async fn withdraw(
        &self,
        request: &Request,
        owner: OwnerId,
        late: &Late,
        mut touched: Vec<usize>,
    ) -> Vec<usize> {
        if owner == request.owner() {
            self.owners.note_spent(owner);
        }
        let (name, ttl) = (request.name(), request.ttl());
        // Another process's grant to a shared owner has been renewed, and stays.
        let which = match request.is_owner_shared() {
            true => VersionMatch::Only(Version::first()),
            false => VersionMatch::Any,
        };
        let release = Release { which, name, owner, ttl, then: QueueAction::Stay, late };
        let (voters, others): (Vec<_>, Vec<_>) =
            (0..self.nodes.len()).partition(|number| late.has_voted(*number));
        finish_in_background(self.ask_to_release(others, release.clone()));
        let mut voters = self.ask_to_release(voters, release);
        while let Some((number, answer)) = voters.next().await {
            touched.retain(|other| *other != number || answer.is_err());
        }
        touched
    }

    /// Retries the release on these nodes with [`RELEASE_RETRY`], until the votes have expired. The keeper cleans up only
    /// after a request has ended, and a waiter would wait for its own votes.
    async fn withdraw_later(
        &self,
        name: &LockName,
        owner: OwnerId,
        ttl: Ttl,
        mut left: Vec<usize>,
    ) {
        // Until then, a request from a broken connection may still arrive and be granted.
        let deadline = Instant::now() + self.limit(ttl);
        // As in `withdraw`, in case another process names this owner meanwhile.
        let (which, late) = (VersionMatch::Only(Version::first()), &Late::default());
        let release = Release { which, name, owner, ttl, then: QueueAction::Wake, late };
        let mut backoff = Backoff::default();
        while !left.is_empty() && Instant::now() < deadline + ttl.get() {
            clock::sleep(backoff.next(RELEASE_RETRY)).await;
            let may_arrive = Instant::now() < deadline;
            let mut asked = self.ask_to_release(std::mem::take(&mut left), release.clone());
            while let Some((number, answer)) = asked.next().await {
                if !answer.is_ok_and(|was_there| was_there || !may_arrive) {
                    left.push(number);
                }
            }
        }
    }
}

impl QueueEntry {
    pub(super) fn of(request: &Request, owner: OwnerId, format: Format) -> Self {
        let waits = request.is_waiting();
        // The entry stays while the lock is held. Its id begins as the owner is shown, so `waiters` can leave it out.
        // All requests of a shared owner have the same entry.
        let rest = if request.is_owner_shared() { owner } else { OwnerId::random() };
        let id = waits.then(|| (shown(&format.owner(owner)) + &rest.to_hex()).into_bytes());
        Self { id, waiter: None, backoff: Backoff::default() }
    }

    pub(super) fn is_removed(&self) -> bool {
        self.waiter.as_ref().is_some_and(Waiter::is_removed)
    }

    /// The pause before the next round, unless a notification comes first. `None`: too few nodes vote, and no
    /// quarantine will end that.
    pub(super) fn again_in(&mut self, failed: &Failed, format: Format) -> Option<Duration> {
        let Failed { tally, took, .. } = failed;
        if let Some(from) = tally.quorum_from() {
            let back = if tally.has_errors() { rng::jitter(BACK) } else { Duration::MAX };
            return Some(from.remaining().min(back));
        }
        let free_in = tally.free_in_ms()?;
        if tally.holder(format.owner_len()).is_some() {
            self.backoff = Backoff::default();
            // Another library's release sends no notification.
            let look = if format.is_foreign() { rng::jitter(POLL) } else { next_tick() };
            return Some(Duration::from_millis(free_in + 1).min(look).min(tally.place_ends_in));
        }
        // No client has a majority: exponential back-off with jitter, from about one round trip.
        let first = (*took).clamp(RETRY.first, RETRY.max);
        Some(self.backoff.next(Pauses { first, max: RETRY.max.max(first * 4) }))
    }
}
