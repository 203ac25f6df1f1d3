//! The step of an acquire: a grant, or a refusal and a place in the queue.

use std::time::Duration;

use rusqlite::params;

use super::{
    Tables,
    record::{AcquireStep, Granted, LeaseRow, signed},
    shares::{Group, Held},
    waiters::DELETE_WAITER,
};
use crate::{
    HolderInfo, Share,
    backend::local::{
        error::{LocalError, Outcome},
        process::Proof,
    },
    spi::Admission,
};

pub(super) const INSERT_LEASE: &str = "\
    INSERT OR REPLACE INTO lease (name, owner, token, granted_at, expires_at, broken, identity, proof) \
    VALUES (?1, ?2, ?3, ?4, ?5, 0, ?6, ?7)";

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
        let (token, reserved) = self.take_tokens(ask.successors)?;
        let ends = self.now.saturating_add(ask.ttl_ns);
        let row = params![
            ask.name.as_str(),
            ask.owner.as_bytes(),
            token,
            signed(self.now),
            signed(ends),
            ask.identity,
            ask.proof
        ];
        self.execute(INSERT_LEASE, row)?;
        Ok(Granted { reserved, ..Granted::read(token, ends, Share::Exclusive)? })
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
