//! One cycle of a worker: it acquires a lock, works on the counters, and lets go in one of the ways that the schedule knows.

use std::{cell::RefCell, io, time::Duration};

use cerrojo::{
    AnyGuard, AnyLocker, Break, FencingToken, LeaseState, LockName, LostSignal, OwnerId,
    PassingGuard, Share, StoreId, Ttl, clock,
};
use rand::{RngExt, rngs::Xoshiro256PlusPlus};

use super::coordination::{Cues, Offer, Offers};
use crate::{
    storage::{Counter, Link},
    torture::messages::{Cue, Cycle, Setup, TTL_MAX, TTLS, UNGUARDED, Workload},
};

/// How long a lease is kept while a fault is aimed at it: longer than most faults, so that late requests meet it.
const LONG: Duration = Duration::from_secs(3);

/// Why a cycle ended early.
#[derive(Debug, thiserror::Error)]
pub(super) enum Stopped {
    /// The store failed, as it may under a fault.
    #[error(transparent)]
    Store(#[from] cerrojo::Error),
    /// The worker cannot go on.
    #[error(transparent)]
    Worker(#[from] io::Error),
}

/// What one thread of a worker needs to run its cycles.
pub(super) struct Player<'a> {
    pub(super) cues: &'a Cues,
    pub(super) offers: &'a Offers,
    pub(super) workload: Workload,
    pub(super) counters: Counters,
    pub(super) rng: Xoshiro256PlusPlus,
}

/// One cycle.
pub(super) struct Play<'a> {
    pub(super) locks: &'a AnyLocker,
    pub(super) lock: &'a LockName,
    pub(super) share: Share,
    pub(super) cycle: Cycle,
    /// Set if a fault waits for this cycle.
    pub(super) cue: Option<Cue>,
}

impl Player<'_> {
    pub(super) async fn play(&mut self, play: &Play<'_>) -> Result<(), Stopped> {
        if play.cycle == Cycle::Pass {
            return self.pass(play).await;
        }
        let Some(mut guard) = self.acquire(play).await? else { return Ok(()) };
        let Some(values) = self.counters.read(&guard) else { return Ok(guard.release().await?) };
        self.step(play, &[Cycle::Write])?;
        if !self.counters.write(&values) {
            return Ok(guard.release().await?);
        }
        self.downgrade_at_times(&mut guard).await?;
        match play.cycle {
            Cycle::Acquire | Cycle::Cancel | Cycle::Write | Cycle::Pass => {
                Ok(guard.release().await?)
            }
            Cycle::Hold | Cycle::Release | Cycle::Drop | Cycle::Stale => {
                self.end_alone(play, guard).await
            }
            Cycle::HandOver => self.hand_over(play, guard).await,
            Cycle::SharedHold | Cycle::SharedRelease => self.share(play, guard).await,
            Cycle::Resume
            | Cycle::RenewById
            | Cycle::ReleaseById
            | Cycle::Break
            | Cycle::BreakAtExpiry => self.interfere(play, guard).await,
        }
    }

    pub(super) async fn take_up(&mut self, locks: &AnyLocker, offer: Offer) -> Result<(), Stopped> {
        let owner = offer.owner.parse::<OwnerId>().map_err(io::Error::other)?;
        let resumed = locks.resume(offer.lock.as_str(), owner, self.ttl()).await;
        self.offers.close(&offer)?;
        let guard = resumed?;
        if let Some(values) = offer.has_counters.then(|| self.counters.read(&guard)).flatten() {
            self.counters.write(&values);
        }
        guard.run(clock::sleep(offer.keep)).await?;
        Ok(guard.release().await?)
    }

    pub(super) fn up_to(&mut self, millis: u64) -> Duration {
        Duration::from_micros(self.rng.random_range(0..millis * 1000))
    }

    /// Acquires the lock. `None`: the acquire was cancelled.
    async fn acquire(&mut self, play: &Play<'_>) -> Result<Option<AnyGuard>, Stopped> {
        let wait = match self.rng.random_range(0..10) {
            0 => Duration::ZERO,
            1 => self.up_to(2500),
            _ => self.up_to(150),
        };
        let limit = if play.cycle == Cycle::Cancel { self.up_to(3) } else { Duration::MAX };
        let request = play.locks.acquire(play.lock).share(play.share).ttl(self.ttl()).wait(wait);
        self.step(play, &[Cycle::Acquire, Cycle::Cancel])?;
        Ok(clock::within(limit, request.into_future()).await.ok().transpose()?)
    }

    /// Five tasks take turns on one lock. The first finds no successors, so it is the others who pass the lease.
    async fn pass(&mut self, play: &Play<'_>) -> Result<(), Stopped> {
        let (ttl, wait, cued) = (self.ttl(), self.up_to(500), self.rng.random_range(0..5));
        let player = RefCell::new(self);
        let turn = async |task: u32| {
            let guard = play.locks.acquire(play.lock).ttl(ttl).wait(wait).passing().await?;
            // The other tasks begin to wait.
            tokio::task::yield_now().await;
            if player.borrow_mut().work_in_turn(play, &guard, task == cued)? {
                guard.release().await?;
            }
            Ok::<_, Stopped>(())
        };
        let turns = tokio::join!(turn(0), turn(1), turn(2), turn(3), turn(4));
        <[_; 5]>::from(turns).into_iter().collect()
    }

    /// Most turns are empty, because a lease is passed only soon after its grant. True: the guard is released, not dropped.
    fn work_in_turn(
        &mut self,
        play: &Play<'_>,
        guard: &PassingGuard<AnyGuard>,
        is_cued: bool,
    ) -> io::Result<bool> {
        let grant = guard.store_id().zip(guard.token());
        let counters = counters_of(play.lock, Share::Exclusive, grant);
        let works = is_cued || self.rng.random_ratio(1, 4);
        let values = works.then(|| self.counters.read_all(counters, &guard.signal())).flatten();
        if is_cued {
            self.step(play, &[Cycle::Pass])?;
        }
        if let Some(values) = values {
            self.counters.write(&values);
        }
        Ok(self.rng.random())
    }

    /// A fault that is aimed at a write needs a writer, and only writers pass a lease.
    pub(super) fn draw_share(&mut self, cycle: Cycle) -> Share {
        if matches!(cycle, Cycle::Write | Cycle::Pass) {
            Share::Exclusive
        } else {
            self.workload.draw(&mut self.rng)
        }
    }

    async fn downgrade_at_times(&mut self, guard: &mut AnyGuard) -> Result<(), Stopped> {
        let can = self.workload != Workload::Exclusive && guard.share().is_exclusive();
        if can && self.rng.random_ratio(1, 4) {
            guard.downgrade().await?;
            self.counters.read(guard);
        }
        Ok(())
    }

    async fn end_alone(&mut self, play: &Play<'_>, mut guard: AnyGuard) -> Result<(), Stopped> {
        self.step(play, &[Cycle::Hold, Cycle::Release, Cycle::Drop])?;
        // A downgrade that directly follows the step meets the fault.
        self.downgrade_at_times(&mut guard).await?;
        match play.cycle {
            Cycle::Drop => return Ok(()),
            Cycle::Hold => guard.run(clock::sleep(self.length(play))).await?,
            _ => {}
        }
        let owner = guard.owner();
        guard.release().await?;
        if play.cycle == Cycle::Stale {
            // The next holder may come first.
            clock::sleep(self.up_to(20)).await;
            self.step(play, &[Cycle::Stale])?;
            match self.rng.random_range(0..3) {
                0 => play.locks.renew(play.lock, owner, self.ttl()).await.map(drop)?,
                1 => drop(play.locks.resume(play.lock, owner, self.ttl()).await?),
                _ => play.locks.release(play.lock, owner).await?,
            }
        }
        Ok(())
    }

    async fn hand_over(&mut self, play: &Play<'_>, guard: AnyGuard) -> Result<(), Stopped> {
        let mut offer = self.offers.offer(&guard, self.length(play));
        offer.has_counters = true;
        self.step(play, &[Cycle::HandOver])?;
        guard.detach().await?;
        Ok(self.offers.post(&offer).await?)
    }

    /// Two workers keep one lease, each with its own TTL.
    async fn share(&mut self, play: &Play<'_>, guard: AnyGuard) -> Result<(), Stopped> {
        self.offers.post(&self.offers.offer(&guard, self.length(play))).await?;
        clock::sleep(self.up_to(20)).await;
        self.step(play, &[Cycle::SharedHold, Cycle::SharedRelease])?;
        if play.cycle == Cycle::SharedHold {
            guard.run(clock::sleep(self.length(play))).await?;
        }
        Ok(guard.release().await?)
    }

    /// Another worker keeps the lease, and this one acts on it from outside.
    async fn interfere(&mut self, play: &Play<'_>, guard: AnyGuard) -> Result<(), Stopped> {
        let (offer, owner) = (self.offers.offer(&guard, self.length(play)), guard.owner());
        guard.detach().await?;
        self.offers.post(&offer).await?;
        clock::sleep(self.up_to(20)).await;
        let Play { locks, lock, cycle, .. } = *play;
        self.step(play, &[cycle])?;
        match cycle {
            Cycle::RenewById => locks.renew(lock, owner, self.ttl()).await.map(drop)?,
            Cycle::ReleaseById => locks.release(lock, owner).await?,
            Cycle::Break => self.break_one_or_all(play, owner, Break::Now).await?,
            Cycle::BreakAtExpiry => self.break_one_or_all(play, owner, Break::AtExpiry).await?,
            _ => {
                let guard = locks.resume(lock, owner, self.ttl()).await?;
                guard.run(clock::sleep(self.length(play))).await?;
                guard.release().await?;
            }
        }
        locks.prune().await?;
        Ok(())
    }

    async fn break_one_or_all(
        &mut self,
        play: &Play<'_>,
        owner: OwnerId,
        when: Break,
    ) -> Result<(), Stopped> {
        if self.workload != Workload::Exclusive && self.rng.random() {
            play.locks.break_holder(play.lock, &owner.short(), when).await?;
        } else {
            play.locks.break_lock(play.lock, when).await?;
        }
        Ok(())
    }

    /// Waits for the fault, if this is the step of the cycle.
    fn step(&self, play: &Play<'_>, of: &[Cycle]) -> io::Result<()> {
        play.cue.filter(|cue| of.contains(&cue.cycle)).map_or(Ok(()), |cue| self.cues.reach(cue))
    }

    /// How long a lease is kept.
    fn length(&mut self, play: &Play<'_>) -> Duration {
        match play.cue {
            Some(_) => LONG,
            None if self.rng.random_ratio(1, 50) => self.up_to(1000),
            None => self.up_to(40),
        }
    }

    fn ttl(&mut self) -> Ttl {
        let ttl = TTLS.get(self.rng.random_range(0..TTLS.len())).copied().unwrap_or(TTL_MAX);
        Ttl::try_from(ttl).unwrap_or_default()
    }
}

/// Shorter than most faults, so that a write can outlive its caller.
const STORAGE_LIMIT: Duration = Duration::from_millis(700);

#[derive(Debug)]
pub(super) struct Counters(Link);

/// The counters with the values that were read.
pub(super) type Values = Vec<(Counter, u64)>;

impl Counters {
    pub(super) fn new(setup: &Setup) -> Self {
        Self(Link::new(&setup.client, setup.storage_port, STORAGE_LIMIT))
    }

    /// `None`: the storage refused or did not answer, or the lease is lost.
    pub(super) fn read(&mut self, guard: &AnyGuard) -> Option<Values> {
        let grant = guard.store_id().zip(guard.token());
        self.read_all(counters_of(guard.name(), guard.share(), grant), &guard.signal())
    }

    fn read_all(
        &mut self,
        counters: impl Iterator<Item = Counter>,
        lease: &LostSignal,
    ) -> Option<Values> {
        let mut read = |counter| {
            let value = done(self.0.read(&counter))?;
            Some((counter, value))
        };
        let values = counters.map(&mut read).collect();
        if lease.state() == LeaseState::Lost { None } else { values }
    }

    /// Adds one to each counter without checking the lease again, and returns whether all writes are known to be done. A holder
    /// that shares the lock writes nothing.
    pub(super) fn write(&mut self, values: &Values) -> bool {
        let mut writes: Vec<_> = values.iter().filter(|(it, _)| !it.is_shared).collect();
        let count = writes.len();
        // Only the first write of a cycle can be held back in the network, so the counters alternate at being first.
        writes.sort_by_key(|(counter, read)| counter.token.map_or(1, |_| read % 2 * 2));
        let written = writes.into_iter().map(|(counter, read)| self.0.write_next(counter, *read));
        written.map_while(Result::ok).flatten().count() == count
    }
}

fn done(reply: io::Result<Option<u64>>) -> Option<u64> {
    reply.ok().flatten()
}

/// The counters of a lock, for this hold. A restore may give the store a new id. Its tokens then start anew, at a counter of their
/// own.
fn counters_of(
    lock: &LockName,
    share: Share,
    grant: Option<(StoreId, FencingToken)>,
) -> impl Iterator<Item = Counter> + use<> {
    let is_shared = !share.is_exclusive();
    let unguarded = Counter { name: format!("{UNGUARDED}{lock}"), token: None, is_shared };
    let guarded = grant.map(|(store, token)| Counter {
        name: format!("guarded {lock} of {:.8}", store.to_string()),
        token: Some(token.get()),
        is_shared,
    });
    [unguarded].into_iter().chain(guarded)
}
