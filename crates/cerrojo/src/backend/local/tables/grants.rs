//! The step of an acquire: a grant, or a refusal and a place in the queue.

use std::time::Duration;

use rusqlite::params;

use super::{
    Tables,
    record::{AcquireStep, Ended, Granted, LeaseRow, signed},
    shares::{Group, Held},
    tokens::Tokens,
    waiters::DELETE_WAITER,
};
use crate::{
    HolderInfo, OwnerId, Share,
    backend::local::{
        error::{LocalError, Outcome},
        process::Proof,
    },
    spi::Admission,
};

pub(super) const INSERT_LEASE: &str = "\
    INSERT OR REPLACE INTO lease (name, owner, token, granted_at, expires_at, broken, identity, proof) \
    VALUES (?1, ?2, ?3, ?4, ?5, 0, ?6, ?7)";
pub(super) const INSERT_UNUSED: &str = "\
    INSERT OR IGNORE INTO lease (name, owner, token, granted_at, expires_at, broken, identity, proof) \
    SELECT ?1, ?2, ?3, ?4, ?5, 0, ?6, ?7 WHERE NOT EXISTS (SELECT 1 FROM waiter WHERE name = ?1)";

/// Why an acquire was refused.
#[derive(Clone, Debug)]
pub(crate) struct Conflict {
    /// `None`: the name is free, and an earlier waiter is about to enter.
    pub(crate) holder: Option<HolderInfo>,
    /// The time until the first lease of the name ends.
    pub(crate) ends_in: Option<Duration>,
    /// The holders and waiters whose end may let the request in early.
    pub(crate) proofs: Vec<Proof>,
}

type Answer = Outcome<Result<Granted, Conflict>>;

impl Tables {
    /// Grants to a holder again, or to a request for which the holders and the waiters before it leave enough.
    pub(crate) fn acquire(&mut self, ask: &AcquireStep) -> Answer {
        match self.grant_unused(ask)? {
            Some(granted) => Ok(Ok(granted)),
            None => self.step(|tables| tables.acquire_any(ask)),
        }
    }

    /// Releases the lease with the end `seen`. If nobody waits, the same step grants `next`.
    pub(crate) fn swap(
        &mut self,
        owner: OwnerId,
        seen: u64,
        next: &AcquireStep,
    ) -> Outcome<(Ended, Option<Granted>)> {
        match self.release_unchanged(&next.name, owner, seen)? {
            Ended::Done => Ok((Ended::Done, self.grant_unused(next)?)),
            ended => Ok((ended, None)),
        }
    }

    /// Grants a name that has no row at all to a new exclusive request. That is one statement, which needs no savepoint.
    fn grant_unused(&mut self, ask: &AcquireStep) -> Outcome<Option<Granted>> {
        if ask.queued.is_some() || !ask.share.is_exclusive() {
            return Ok(None);
        }
        let Some(tokens) = self.next_tokens(ask.successors)? else { return Ok(None) };
        let (granted, true) = self.insert_lease(INSERT_UNUSED, ask, tokens)? else {
            return Ok(None);
        };
        self.use_up(tokens).map(|()| Some(granted))
    }

    fn acquire_any(&mut self, ask: &AcquireStep) -> Answer {
        if let Some(this_peer) = &ask.queued {
            self.check_standing(this_peer, Some(ask.owner))?;
        }
        let answer = match self.held(&ask.name)? {
            Held::Free if ask.share.is_exclusive() => self.acquire_free(ask),
            Held::Free => self.acquire_beside(Group::empty(&ask.name, self.now), ask),
            Held::Shared(group) => self.acquire_beside(group, ask),
            Held::Alone(lease) => self.acquire_held(lease, ask),
        }?;
        if answer.is_err() {
            self.enqueue(ask)?;
        }
        Ok(answer)
    }

    /// An exclusive request for a name without holders.
    fn acquire_free(&mut self, ask: &AcquireStep) -> Answer {
        let queue = self.head_of_queue(&ask.name)?;
        // Only a waiter in the head can be granted the lock.
        let is_queued = queue.iter().any(|waiter| waiter.owner == ask.owner);
        if let Some(first) = self.first_of(queue)?.filter(|first| first.owner != ask.owner) {
            self.wake(&ask.name, &first);
            return Ok(Err(Conflict { holder: None, ends_in: None, proofs: Vec::new() }));
        }
        let granted = self.grant(ask)?;
        if is_queued {
            self.execute(DELETE_WAITER, [ask.owner.as_bytes()])?;
        }
        Ok(Ok(granted))
    }

    /// A request for a name with an exclusive holder.
    fn acquire_held(&mut self, mut lease: LeaseRow, ask: &AcquireStep) -> Answer {
        if let Some(granted) = self.lengthen(&ask.name, ask.owner, ask.ttl_ns)? {
            return Ok(Ok(granted));
        }
        if matches!(ask.share, Share::Permits(_))
            && let Admission::OtherTotal(total) = self.place(ask, None)?.admission()
        {
            return Err(LocalError::OtherTotal(total));
        }
        let proofs = lease.proof.take().into_iter().collect();
        let holder = lease.into_holder(self.now);
        Ok(Err(Conflict { ends_in: holder.ends_in, holder: Some(holder), proofs }))
    }

    /// A request for a name with shares, or for the first share of a name.
    fn acquire_beside(&mut self, mut group: Group, ask: &AcquireStep) -> Answer {
        if let Some(mut own) = self.live_share(&mut group, ask.owner)? {
            if own.broken {
                // The owner's broken share must end before it gets a new one.
                return self.refuse(&group, own.proof.take().into_iter().collect());
            }
            if let Some(granted) = self.lengthen_share(&mut group, own, ask.ttl_ns)? {
                return Ok(Ok(granted));
            }
        }
        let (mut place, mut proofs) = (self.place(ask, Some(&group))?, Vec::new());
        let do_holders_decide = match place.admission() {
            Admission::Enter => false,
            Admission::Wait => !place.is_behind,
            Admission::OtherTotal(_) => true,
        };
        if do_holders_decide && !group.is_empty() {
            let before = group.load();
            proofs = self.remove_dead(&mut group)?;
            if group.load() != before {
                place = self.place(ask, Some(&group))?;
            }
        }
        match place.admission() {
            Admission::Enter => {
                if place.is_queued {
                    self.execute(DELETE_WAITER, [ask.owner.as_bytes()])?;
                }
                self.enter(group, ask, place.is_queued).map(Ok)
            }
            Admission::Wait => {
                proofs.append(&mut place.proofs);
                self.refuse(&group, proofs)
            }
            Admission::OtherTotal(total) => Err(LocalError::OtherTotal(total)),
        }
    }

    fn enter(&mut self, mut group: Group, ask: &AcquireStep, was_queued: bool) -> Outcome<Granted> {
        if ask.share.is_exclusive() {
            return self.grant(ask);
        }
        let is_first = group.is_empty();
        let granted = self.grant_share(&mut group, ask)?;
        if is_first {
            // The release of an older program wakes only one waiter.
            self.wake_front(&group)?;
        } else if was_queued {
            self.wake_first(&ask.name)?;
        }
        Ok(granted)
    }

    /// Names the earliest share.
    fn refuse(&self, group: &Group, proofs: Vec<Proof>) -> Answer {
        let holder = self.shares(group, 1)?.pop().map(|earliest| earliest.into_holder(self.now));
        Ok(Err(Conflict { holder, ends_in: self.first_end_in(group)?, proofs }))
    }

    fn grant(&mut self, ask: &AcquireStep) -> Outcome<Granted> {
        let tokens = self.take_tokens(ask.successors)?;
        Ok(self.insert_lease(INSERT_LEASE, ask, tokens)?.0)
    }

    /// Also says whether the statement has inserted the lease.
    fn insert_lease(
        &self,
        insert: &str,
        ask: &AcquireStep,
        tokens: Tokens,
    ) -> Outcome<(Granted, bool)> {
        let ends = self.now.saturating_add(ask.ttl_ns);
        let granted = Granted::read(tokens.first, ends, Share::Exclusive)?;
        let row = params![
            ask.name.as_str(),
            ask.owner.as_bytes(),
            tokens.first,
            signed(self.now),
            signed(ends),
            ask.identity,
            ask.proof
        ];
        let is_inserted = self.statement(insert)?.execute(row)? == 1;
        Ok((Granted { reserved: tokens.reserved, ..granted }, is_inserted))
    }

    fn enqueue(&self, ask: &AcquireStep) -> Outcome<()> {
        let Some(this_peer) = &ask.queued else {
            return Ok(());
        };
        self.heartbeat(this_peer)?;
        let share = (!ask.share.is_exclusive()).then(|| ask.share.to_string());
        let row = params![
            ask.name.as_str(),
            ask.owner.as_bytes(),
            this_peer.peer.as_bytes(),
            share,
            ask.identity,
            signed(self.now)
        ];
        let insert = "INSERT INTO waiter (name, owner, peer, share, identity, since) \
            VALUES (?1, ?2, ?3, ?4, ?5, ?6) \
            ON CONFLICT (owner) DO UPDATE SET peer = excluded.peer, share = excluded.share \
            WHERE peer <> excluded.peer OR share IS NOT excluded.share";
        self.execute(insert, row)
    }
}
