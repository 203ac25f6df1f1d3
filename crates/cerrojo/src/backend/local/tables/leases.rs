//! The operations on leases.

use std::{num::NonZeroU64, sync::Arc};

use rusqlite::{OptionalExtension, params};

use super::{
    Tables,
    record::{Conflict, LeaseRow, read_proof, signed, unsigned, write_proof},
    waiters::Peer,
};
use crate::{
    HolderInfo, LockName, OwnerId,
    backend::local::{
        error::{LocalError, Outcome},
        process::Proof,
    },
    spi::Break,
};

/// The parameters of an acquire.
#[derive(Clone, Debug)]
pub(crate) struct AcquireStep {
    pub(crate) name: LockName,
    pub(crate) owner: OwnerId,
    pub(crate) ttl_ns: u64,
    pub(crate) identity: Arc<str>,
    pub(crate) proof: Option<Arc<str>>,
    /// The waiting process, if the request waits.
    pub(crate) queued: Option<Peer>,
}

/// A granted lease.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Granted {
    pub(crate) token: NonZeroU64,
    /// When it ends. Each renewal raises it, so it tells one state of the lease from another.
    pub(crate) ends: u64,
}

/// The result of a release or break that names the end that it has read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Ended<T> {
    Done(T),
    /// The lease was renewed since, and now has this end.
    Renewed(u64),
    /// The lease that was meant has gone.
    Gone,
}

impl Granted {
    fn read(token: i64, ends: u64) -> Outcome<Self> {
        let number = u64::try_from(token).ok().and_then(NonZeroU64::new);
        let token = number.ok_or_else(|| LocalError::LeaseRow(format!("token {token}")))?;
        Ok(Self { token, ends })
    }
}

/// This process as a keeper, from its own proof if it has one.
fn keeper(own_proof: Option<&str>) -> Outcome<Proof> {
    Ok(read_proof(own_proof.map(str::to_owned))?.unwrap_or_else(Proof::unseen))
}

impl Tables {
    /// Grants to the current holder again, or to the first waiter if the lock is free.
    pub(crate) fn acquire(&mut self, ask: &AcquireStep) -> Outcome<Result<Granted, Conflict>> {
        let now = self.now;
        if let Some(record) = self.live(&ask.name, now)? {
            if let Some(granted) = self.lengthen(&ask.name, ask.owner, ask.ttl_ns)? {
                return Ok(Ok(granted));
            }
            self.enqueue(ask, now)?;
            return Ok(Err(record.held(now)));
        }
        let queue = self.head_of_queue(&ask.name, now)?;
        // Only a waiter in the head can be granted the lock.
        let is_queued = queue.iter().any(|waiter| waiter.owner == ask.owner);
        match self.first_of(queue, now)? {
            Some(first) if first.owner != ask.owner => {
                self.enqueue(ask, now)?;
                let holder = HolderInfo::new(ask.name.clone(), &first.owner);
                self.wake(&ask.name, &first);
                Ok(Err(Conflict { holder, proof: None }))
            }
            _ => {
                let granted = self.grant(ask, now)?;
                if is_queued {
                    self.execute(sql!("leave"), [ask.owner.as_bytes()])?;
                }
                Ok(Ok(granted))
            }
        }
    }

    fn grant(&mut self, ask: &AcquireStep, now: u64) -> Outcome<Granted> {
        let token = self.take_token()?;
        let ends = now.saturating_add(ask.ttl_ns);
        let row = params![
            ask.name.as_str(),
            ask.owner.as_bytes(),
            token,
            signed(now),
            signed(ends),
            ask.identity,
            ask.proof
        ];
        self.execute(sql!("grant"), row)?;
        Granted::read(token, ends)
    }

    /// Extends the lease to `ttl_ns` from now; never shortens it. `None`: the lease is another owner's or broken, or
    /// its processes have gone.
    pub(crate) fn prolong(
        &self,
        name: &LockName,
        owner: OwnerId,
        ttl_ns: u64,
    ) -> Outcome<Option<Granted>> {
        match self.live(name, self.now)? {
            Some(_) => self.lengthen(name, owner, ttl_ns),
            None => Ok(None),
        }
    }

    /// As [`Tables::prolong`], for a holder in this process. An unchanged lease needs one update and no read.
    pub(crate) fn renew(
        &self,
        (name, owner): (&LockName, OwnerId),
        ttl_ns: u64,
        held: Granted,
        own_proof: Option<&str>,
    ) -> Outcome<Option<Granted>> {
        let (now, ends) = (self.now, self.now.saturating_add(ttl_ns));
        let row = params![
            name.as_str(),
            owner.as_bytes(),
            signed(now),
            signed(ends),
            signed(held.ends),
            own_proof
        ];
        let is_longer = now < held.ends && held.ends < ends;
        if is_longer && self.statement(sql!("renew"))?.execute(row)? == 1 {
            return Ok(Some(Granted { ends, ..held }));
        }
        self.prolong(name, owner, ttl_ns)
    }

    /// The same for a lease that is known to live.
    fn lengthen(&self, name: &LockName, owner: OwnerId, ttl_ns: u64) -> Outcome<Option<Granted>> {
        let now = self.now;
        let asked = now.saturating_add(ttl_ns);
        let row = params![name.as_str(), owner.as_bytes(), signed(now), signed(asked)];
        let mut statement = self.statement(sql!("prolong"))?;
        let prolonged: Option<(i64, i64)> =
            statement.query_row(row, |row| Ok((row.get(0)?, row.get(1)?))).optional()?;
        prolonged.map(|(token, ends)| Granted::read(token, unsigned(ends))).transpose()
    }

    /// As [`Tables::prolong`], and binds the lease to the resuming process too. Other processes may still keep it.
    pub(crate) fn resume(
        &self,
        name: &LockName,
        owner: OwnerId,
        ttl_ns: u64,
        proof: Option<&str>,
    ) -> Outcome<Option<Granted>> {
        let own = keeper(proof)?;
        self.rebind((name, owner), ttl_ns, |keepers| match keepers {
            Some(keepers) => Some(keepers.with(own, &self.machine)),
            None => Some(own),
        })
    }

    /// As [`Tables::prolong`], and the end of the process with this proof does not end the lease any more.
    pub(crate) fn detach(
        &self,
        name: &LockName,
        owner: OwnerId,
        ttl_ns: u64,
        proof: Option<&str>,
    ) -> Outcome<Option<Granted>> {
        let own = keeper(proof)?;
        self.rebind((name, owner), ttl_ns, |keepers| keepers?.without(&own, &self.machine))
    }

    fn rebind(
        &self,
        (name, owner): (&LockName, OwnerId),
        ttl_ns: u64,
        change: impl FnOnce(Option<Proof>) -> Option<Proof>,
    ) -> Outcome<Option<Granted>> {
        let Some(record) = self.live(name, self.now)? else { return Ok(None) };
        let granted = self.lengthen(name, owner, ttl_ns)?;
        if granted.is_some() {
            let proof = change(record.proof).as_ref().map(write_proof);
            self.execute(sql!("bind"), params![name.as_str(), owner.as_bytes(), proof])?;
        }
        Ok(granted)
    }

    /// Ends the owner's lease and wakes the next waiter. With `seen`, only if the lease has that end.
    pub(crate) fn release(
        &mut self,
        name: &LockName,
        owner: OwnerId,
        seen: Option<u64>,
    ) -> Outcome<Ended<()>> {
        let now = self.now;
        let Some(ends) = self.end(name, owner, seen)? else {
            let own = self.live(name, now)?.filter(|record| record.owner == owner);
            return Ok(own.map_or(Ended::Gone, |record| Ended::Renewed(record.expires_at)));
        };
        self.wake_first(name, now)?;
        Ok(if ends > now { Ended::Done(()) } else { Ended::Gone })
    }

    /// Removes the owner's lease, and says when it would have ended. None: it has none with the end that was seen.
    fn end(&self, name: &LockName, owner: OwnerId, seen: Option<u64>) -> Outcome<Option<u64>> {
        let Some(seen) = seen else {
            let mut statement = self.statement(sql!("give_back"))?;
            let row = params![name.as_str(), owner.as_bytes()];
            return Ok(statement.query_row(row, |row| row.get(0)).optional()?.map(unsigned));
        };
        let row = params![name.as_str(), owner.as_bytes(), signed(seen)];
        let ended = self.statement(sql!("release"))?.execute(row)?;
        Ok((ended > 0).then_some(seen))
    }

    /// Removes a waiter from its queue, and wakes the next one if the lock is free.
    pub(crate) fn leave(&mut self, name: &LockName, owner: OwnerId) -> Outcome<()> {
        let left = self.statement(sql!("leave"))?.execute([owner.as_bytes()])?;
        if left > 0 { self.wake_next(name, self.now) } else { Ok(()) }
    }

    pub(crate) fn holder(&self, name: &LockName) -> Outcome<Option<HolderInfo>> {
        let now = self.now;
        Ok(self.live(name, now)?.map(|record| record.held(now).holder))
    }

    pub(crate) fn list(&self, after: &str, limit: usize) -> Outcome<Vec<HolderInfo>> {
        let now = self.now;
        let limit = i64::try_from(limit).unwrap_or(i64::MAX);
        self.rows(sql!("leases"), params![after, signed(now), limit], |row| {
            Ok(LeaseRow::read(row)?.held(now).holder)
        })
    }

    /// The token and the end of the current grant.
    pub(crate) fn current_grant(&self, name: &LockName) -> Outcome<Option<(i64, u64)>> {
        Ok(self.live(name, self.now)?.map(|record| (record.token, record.expires_at)))
    }

    /// Breaks the grant with this token, if its end is the one that was seen.
    pub(crate) fn break_lock(
        &mut self,
        name: &LockName,
        (token, seen): (i64, u64),
        when: Break,
    ) -> Outcome<Ended<HolderInfo>> {
        let now = self.now;
        let Some(record) = self.live(name, now)?.filter(|record| record.token == token) else {
            return Ok(Ended::Gone);
        };
        if record.expires_at != seen {
            return Ok(Ended::Renewed(record.expires_at));
        }
        match when {
            Break::AtExpiry => self.execute(sql!("break"), [name.as_str()])?,
            Break::Now => {
                self.execute(sql!("free"), [name.as_str()])?;
                self.wake_next(name, now)?;
            }
        }
        Ok(Ended::Done(HolderInfo { broken: true, ..record.held(now).holder }))
    }

    /// Removes leases that have ended and processes that are gone.
    pub(crate) fn prune(&mut self) -> Outcome<u64> {
        let now = self.now;
        let ended: Vec<_> =
            self.records()?.into_iter().filter(|record| self.has_ended(record, now)).collect();
        for record in &ended {
            self.statement(sql!("free"))?.execute([record.name.as_str()])?;
            self.wake_next(&record.name, now)?;
        }
        let gone = self.gone_peers()?;
        for peer in &gone {
            self.forget(*peer)?;
        }
        Ok(u64::try_from(ended.len() + gone.len()).unwrap_or(u64::MAX))
    }

    fn records(&self) -> Outcome<Vec<LeaseRow>> {
        self.rows(sql!("all_leases"), [], LeaseRow::read)
    }

    /// The record of a lease that has not ended.
    pub(super) fn live(&self, name: &LockName, now: u64) -> Outcome<Option<LeaseRow>> {
        let found = self.record(name)?.filter(|record| !self.has_ended(record, now));
        match found {
            Some(record) if record.counts_from > now => self.restart_ttl(record, now).map(Some),
            found => Ok(found),
        }
    }

    fn record(&self, name: &LockName) -> Outcome<Option<LeaseRow>> {
        let mut statement = self.statement(sql!("lease"))?;
        let mut rows = statement.query([name.as_str()])?;
        rows.next()?.map(LeaseRow::read).transpose()
    }

    fn has_ended(&self, record: &LeaseRow, now: u64) -> bool {
        let gone = |proof: &Proof| proof.all_gone(&self.machine);
        record.expires_at <= now
            || record.is_from_another_boot(now)
            || record.proof.as_ref().is_some_and(gone)
    }

    /// Restarts a TTL that begins in the future, after a reboot or a restored snapshot.
    fn restart_ttl(&self, record: LeaseRow, now: u64) -> Outcome<LeaseRow> {
        let record = record.counted_from(now);
        let row = params![record.name.as_str(), signed(record.expires_at), signed(now)];
        self.execute(sql!("restart_ttl"), row)?;
        Ok(record)
    }

    /// For a clock that cannot be compared with the one before.
    pub(super) fn restart_all_ttls(&self) -> Outcome<()> {
        let now = self.now;
        self.records()?.into_iter().try_for_each(|record| self.restart_ttl(record, now).map(drop))
    }

    fn enqueue(&self, ask: &AcquireStep, now: u64) -> Outcome<()> {
        let Some(this_peer) = &ask.queued else {
            return Ok(());
        };
        self.heartbeat(this_peer, now)?;
        let row = params![ask.name.as_str(), ask.owner.as_bytes(), this_peer.peer.as_bytes()];
        self.execute(sql!("join"), row)
    }
}
