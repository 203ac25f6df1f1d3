//! The steps of a holder on its lease, and who holds a name.

use rusqlite::{OptionalExtension, params};

use super::{
    Tables,
    record::{Ended, Granted, LeaseRow, read_proof, signed, unsigned, write_proof},
    shares::{Group, Held},
    waiters::DELETE_WAITER,
};
use crate::{
    LockName, OwnerId, Share,
    backend::local::{
        error::Outcome,
        process::{Machine, Proof},
        sockets::PeerId,
    },
    spi::Load,
};

pub(super) const RENEW_UNCHANGED: &str = "UPDATE lease SET counted_from = ?3, expires_at = ?4 \
    WHERE name = ?1 AND owner = ?2 AND expires_at = ?5 AND broken = 0 AND granted_at <= ?3 AND (proof IS NULL OR proof = ?6)";
pub(super) const RELEASE_UNCHANGED: &str =
    "DELETE FROM lease WHERE name = ?1 AND owner = ?2 AND expires_at = ?3";
pub(super) const RELEASE_UNWANTED: &str = "DELETE FROM lease WHERE name = ?1 AND owner = ?2 AND expires_at = ?3 \
    AND NOT EXISTS (SELECT 1 FROM waiter WHERE name = ?1)";
pub(super) const SELECT_LEASE: &str = "\
    SELECT name, owner, token, granted_at, expires_at, broken, identity, proof, counted_from, taken, total \
    FROM lease WHERE name = ?1";

/// This process as a holder, from its own proof if it has one.
fn holder(own_proof: Option<&str>) -> Outcome<Proof> {
    Ok(read_proof(own_proof)?.unwrap_or_else(|| Proof::unseen(None)))
}

impl Tables {
    /// Extends the lease to `ttl_ns` from now; never shortens it. `None`: the lease is another owner's or broken, or
    /// its processes have gone.
    pub(crate) fn prolong(
        &mut self,
        name: &LockName,
        owner: OwnerId,
        ttl_ns: u64,
    ) -> Outcome<Option<Granted>> {
        match self.held(name)? {
            Held::Free => Ok(None),
            Held::Alone(_) => self.lengthen(name, owner, ttl_ns),
            Held::Shared(mut group) => match self.live_share(&mut group, owner)? {
                Some(share) => self.lengthen_share(&mut group, share, ttl_ns),
                None => Ok(None),
            },
        }
    }

    /// As [`Tables::prolong`], for a holder in this process. An unchanged exclusive lease needs one update and no read.
    pub(crate) fn renew(
        &mut self,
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
        if is_longer
            && held.share.is_exclusive()
            && self.statement(RENEW_UNCHANGED)?.execute(row)? == 1
        {
            return Ok(Some(Granted { ends, ..held }));
        }
        // A renewal has no savepoint, but a share and its group must change together.
        self.step(|tables| tables.prolong(name, owner, ttl_ns))
    }

    /// Extends an exclusive lease that is known to be live, and never shortens it. `None`: it is another owner's, or broken.
    pub(super) fn lengthen(
        &self,
        name: &LockName,
        owner: OwnerId,
        ttl_ns: u64,
    ) -> Outcome<Option<Granted>> {
        let now = self.now;
        let asked = now.saturating_add(ttl_ns);
        let row = params![name.as_str(), owner.as_bytes(), signed(now), signed(asked)];
        let update = "UPDATE lease SET counted_from = CASE WHEN ?4 > expires_at THEN ?3 ELSE counted_from END, \
            expires_at = max(expires_at + 1, ?4) \
            WHERE name = ?1 AND owner = ?2 AND expires_at > ?3 AND broken = 0 \
            RETURNING token, expires_at";
        let mut statement = self.statement(update)?;
        let prolonged: Option<(i64, i64)> =
            statement.query_row(row, |row| Ok((row.get(0)?, row.get(1)?))).optional()?;
        prolonged
            .map(|(token, ends)| Granted::read(token, unsigned(ends), Share::Exclusive))
            .transpose()
    }

    /// As [`Tables::prolong`], and binds the lease to the resuming process too. Other processes may still keep it.
    pub(crate) fn resume(
        &mut self,
        name: &LockName,
        owner: OwnerId,
        ttl_ns: u64,
        proof: Option<&str>,
    ) -> Outcome<Option<Granted>> {
        let own = holder(proof)?;
        self.rebind((name, owner), ttl_ns, |holders, machine| match holders {
            Some(holders) => Some(holders.with(own, machine)),
            None => Some(own),
        })
    }

    /// As [`Tables::prolong`], and the end of the process with this proof does not end the lease any more.
    pub(crate) fn detach(
        &mut self,
        name: &LockName,
        owner: OwnerId,
        ttl_ns: u64,
        proof: Option<&str>,
    ) -> Outcome<Option<Granted>> {
        let own = holder(proof)?;
        self.rebind((name, owner), ttl_ns, |holders, machine| holders?.without(&own, machine))
    }

    fn rebind(
        &mut self,
        (name, owner): (&LockName, OwnerId),
        ttl_ns: u64,
        change: impl FnOnce(Option<Proof>, &Machine) -> Option<Proof>,
    ) -> Outcome<Option<Granted>> {
        match self.held(name)? {
            Held::Free => Ok(None),
            Held::Alone(lease) => {
                let granted = self.lengthen(name, owner, ttl_ns)?;
                if granted.is_some() {
                    let proof = change(lease.proof, &self.machine).as_ref().map(write_proof);
                    let update = "UPDATE lease SET proof = ?3 WHERE name = ?1 AND owner = ?2";
                    self.execute(update, params![name.as_str(), owner.as_bytes(), proof])?;
                }
                Ok(granted)
            }
            Held::Shared(mut group) => {
                let Some(mut share) = self.live_share(&mut group, owner)? else { return Ok(None) };
                share.proof = change(share.proof, &self.machine);
                self.lengthen_share(&mut group, share, ttl_ns)
            }
        }
    }

    /// Ends the owner's lease and wakes the waiters who fit then. With `seen`, only if the lease has that end.
    pub(crate) fn release(
        &mut self,
        name: &LockName,
        owner: OwnerId,
        seen: Option<u64>,
    ) -> Outcome<Ended> {
        let now = self.now;
        let Some(ends) = self.end(name, owner, seen)? else {
            return match self.held(name)? {
                Held::Alone(lease) if lease.owner == owner => Ok(Ended::Renewed(lease.expires_at)),
                Held::Shared(mut group) => self.release_share(&mut group, owner, seen),
                Held::Alone(_) | Held::Free => Ok(Ended::Gone),
            };
        };
        self.wake_fitting(name, Load::default())?;
        Ok(if ends > now { Ended::Done } else { Ended::Gone })
    }

    /// As [`Tables::release`] with `seen`. An exclusive lease for which nobody waits needs one statement and no savepoint.
    pub(crate) fn release_unchanged(
        &mut self,
        name: &LockName,
        owner: OwnerId,
        seen: u64,
    ) -> Outcome<Ended> {
        let row = params![name.as_str(), owner.as_bytes(), signed(seen)];
        if seen > self.now && self.statement(RELEASE_UNWANTED)?.execute(row)? == 1 {
            return Ok(Ended::Done);
        }
        self.step(|tables| tables.release(name, owner, Some(seen)))
    }

    /// Removes the owner's exclusive lease, and says when it would have ended. None: it has none with the end that was seen.
    fn end(&self, name: &LockName, owner: OwnerId, seen: Option<u64>) -> Outcome<Option<u64>> {
        let Some(seen) = seen else {
            let delete = "DELETE FROM lease WHERE name = ?1 AND owner = ?2 RETURNING expires_at";
            let mut statement = self.statement(delete)?;
            let row = params![name.as_str(), owner.as_bytes()];
            return Ok(statement.query_row(row, |row| row.get(0)).optional()?.map(unsigned));
        };
        let row = params![name.as_str(), owner.as_bytes(), signed(seen)];
        let ended = self.statement(RELEASE_UNCHANGED)?.execute(row)?;
        Ok((ended > 0).then_some(seen))
    }

    /// Removes a waiter from its queue, and wakes those whom it has kept out.
    pub(crate) fn leave(&mut self, name: &LockName, owner: OwnerId) -> Outcome<()> {
        let left = self.statement(DELETE_WAITER)?.execute([owner.as_bytes()])?;
        if left > 0 { self.wake_next(name) } else { Ok(()) }
    }

    /// Removes a waiter from its queue, unless another process has taken over its place.
    pub(crate) fn leave_from(
        &mut self,
        name: &LockName,
        owner: OwnerId,
        peer: PeerId,
    ) -> Outcome<()> {
        let delete = "DELETE FROM waiter WHERE owner = ?1 AND peer = ?2";
        let left = self.statement(delete)?.execute([owner.as_bytes(), peer.as_bytes()])?;
        if left > 0 { self.wake_next(name) } else { Ok(()) }
    }

    pub(super) fn records(&self) -> Outcome<Vec<LeaseRow>> {
        let select = "SELECT name, owner, token, granted_at, expires_at, broken, identity, proof, counted_from, taken, total \
            FROM lease";
        self.rows(select, [], LeaseRow::read)
    }

    pub(super) fn held(&mut self, name: &LockName) -> Outcome<Held> {
        Ok(match self.record(name)? {
            None => Held::Free,
            Some(row) if !row.share.is_exclusive() => {
                let group = self.group(row)?;
                if group.is_empty() { Held::Free } else { Held::Shared(group) }
            }
            Some(lease) if self.has_ended(&lease) => Held::Free,
            Some(lease) if lease.counts_from > self.now => Held::Alone(self.restart_ttl(lease)?),
            Some(lease) => Held::Alone(lease),
        })
    }

    fn record(&self, name: &LockName) -> Outcome<Option<LeaseRow>> {
        let mut statement = self.statement(SELECT_LEASE)?;
        let mut rows = statement.query([name.as_str()])?;
        rows.next()?.map(LeaseRow::read).transpose()
    }

    pub(super) fn has_ended(&self, record: &LeaseRow) -> bool {
        let now = self.now;
        let gone = |proof: &Proof| proof.all_gone(&self.machine);
        record.expires_at <= now
            || record.is_from_another_boot(now)
            || record.proof.as_ref().is_some_and(gone)
    }

    /// Restarts a TTL that begins in the future, after a reboot or a restored snapshot.
    fn restart_ttl(&self, record: LeaseRow) -> Outcome<LeaseRow> {
        let now = self.now;
        let record = record.counted_from(now);
        let row = params![record.name.as_str(), signed(record.expires_at), signed(now)];
        let update = "UPDATE lease SET expires_at = ?2, counted_from = ?3, granted_at = min(granted_at, ?3) \
            WHERE name = ?1";
        self.execute(update, row)?;
        Ok(record)
    }

    /// Restarts all TTLs, for a clock that cannot be compared with the previous one.
    pub(super) fn restart_all_ttls(&self) -> Outcome<()> {
        self.records()?.into_iter().try_for_each(|row| match row.share {
            Share::Exclusive => self.restart_ttl(row).map(drop),
            _ => self.restart_shares(Group::of(row)),
        })
    }
}
