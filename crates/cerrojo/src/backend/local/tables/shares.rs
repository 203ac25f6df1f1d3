//! The leases of readers and of permits.
//!
//! The shares of one name are a group. The name's row in `lease` stands for it: its owner is nobody's, it is bound to no process,
//! and it ends with the longest share. So an older program sees the name as taken. Shares count only while that row stands,
//! because an older program may remove or replace it. The row also has the sum of the shares, so a grant, renewal or release
//! reads no other share.

use std::{iter, time::Duration};

use rusqlite::{Row, params};

use super::{
    Tables,
    record::{AcquireStep, Ended, Granted, LeaseRow, read_proof, signed, unsigned, write_proof},
};
use crate::{
    LockName, OwnerId, Share,
    backend::local::{error::Outcome, process::Proof},
    spi::Load,
};

pub(super) const DELETE_LEASE: &str = "DELETE FROM lease WHERE name = ?1";

/// Who holds a name.
pub(super) enum Held {
    Free,
    Alone(LeaseRow),
    /// Some of its shares may belong to dead processes.
    Shared(Group),
}

/// The shares of one name. There may be none.
pub(super) struct Group {
    pub(super) name: LockName,
    /// The owner of its row in `lease`.
    id: OwnerId,
    /// No share was granted earlier.
    since: u64,
    /// The number of readers, or of permits that are taken.
    taken: u32,
    /// The permits of the name. `None`: readers.
    total: Option<u32>,
}

impl Group {
    pub(super) fn empty(name: &LockName, since: u64) -> Self {
        Self { name: name.clone(), id: OwnerId::random(), since, taken: 0, total: None }
    }

    pub(super) fn of(row: LeaseRow) -> Self {
        let (_, total) = columns(row.share);
        Self { name: row.name, id: row.owner, since: row.granted_at, taken: row.taken, total }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.taken == 0
    }

    pub(super) fn has_permits(&self) -> bool {
        !self.is_empty() && self.total.is_some()
    }

    pub(super) fn load(&self) -> Load {
        match self.total.filter(|_| !self.is_empty()) {
            Some(total) => {
                Load::default().with(Share::permits(self.taken, total).unwrap_or(Share::Exclusive))
            }
            None => iter::repeat_n(Share::Shared, self.taken.try_into().unwrap_or(0)).collect(),
        }
    }

    fn give_up(&mut self, taken: u32) {
        self.taken = self.taken.saturating_sub(taken);
    }
}

/// The columns `taken` and `total` of a share.
fn columns(share: Share) -> (u32, Option<u32>) {
    match share {
        Share::Permits(permits) => (permits.taken(), Some(permits.total())),
        Share::Shared | Share::Exclusive => (1, None),
    }
}

fn taken(removed: &Row<'_>) -> Outcome<u32> {
    Ok(removed.get(0)?)
}

impl Tables {
    /// The group of this row of `lease`, without the shares whose TTL has ended. Those of dead processes may remain.
    pub(super) fn group(&mut self, row: LeaseRow) -> Outcome<Group> {
        // The row counts from the last change of any share.
        let was_set_back = row.counts_from > self.now;
        let mut group = Group::of(row);
        let before = group.taken;
        if was_set_back {
            self.follow_clock_back(&mut group)?;
        }
        let expired = params![group.name.as_str(), signed(self.now)];
        let delete = "DELETE FROM share WHERE name = ?1 AND expires_at <= ?2 RETURNING taken";
        group.give_up(self.rows(delete, expired, taken)?.iter().sum());
        if was_set_back || group.taken != before {
            self.save_and_wake(&mut group)?;
        }
        Ok(group)
    }

    /// Ends the shares from another boot, and restarts the TTLs that begin in the future.
    fn follow_clock_back(&self, group: &mut Group) -> Outcome<()> {
        for share in self.shares(group, usize::MAX)? {
            if share.is_from_another_boot(self.now) {
                self.remove_share(group, &share)?;
            } else if share.counts_from > self.now {
                self.update_share(&share.counted_from(self.now))?;
            }
        }
        Ok(())
    }

    /// Restarts the TTLs of a group, for a clock that cannot be compared with the previous one.
    pub(super) fn restart_shares(&self, mut group: Group) -> Outcome<()> {
        for share in self.shares(&group, usize::MAX)? {
            self.update_share(&share.counted_from(self.now))?;
        }
        self.save(&mut group)
    }

    /// Ends the shares whose processes have gone. Returns the proofs of the others.
    pub(super) fn remove_dead(&mut self, group: &mut Group) -> Outcome<Vec<Proof>> {
        let (before, mut living) = (group.taken, Vec::new());
        let select = "SELECT DISTINCT proof FROM share WHERE name = ?1 AND proof IS NOT NULL";
        let texts: Vec<String> = self.rows(select, [group.name.as_str()], |row| Ok(row.get(0)?))?;
        for text in texts {
            let Some(proof) = read_proof(Some(&text))? else { continue };
            if proof.all_gone(&self.machine) {
                let dead = params![group.name.as_str(), text];
                let delete = "DELETE FROM share WHERE name = ?1 AND proof = ?2 RETURNING taken";
                group.give_up(self.rows(delete, dead, taken)?.iter().sum());
            } else {
                living.push(proof);
            }
        }
        if group.taken != before {
            self.save_and_wake(group)?;
        }
        Ok(living)
    }

    /// Up to `limit` shares, the earliest first.
    pub(super) fn shares(&self, group: &Group, limit: usize) -> Outcome<Vec<LeaseRow>> {
        if group.is_empty() {
            // The table may have rows that an older program has left behind.
            return Ok(Vec::new());
        }
        let values = params![group.name.as_str(), i64::try_from(limit).unwrap_or(i64::MAX)];
        let select = "SELECT name, owner, token, granted_at, expires_at, broken, identity, proof, counted_from, taken, total \
            FROM share WHERE name = ?1 ORDER BY token LIMIT ?2";
        self.rows(select, values, LeaseRow::read)
    }

    /// The time until the first share ends, unless it is renewed.
    pub(super) fn first_end_in(&self, group: &Group) -> Outcome<Option<Duration>> {
        if group.is_empty() {
            return Ok(None);
        }
        let select = "SELECT min(expires_at) FROM share WHERE name = ?1";
        let mut statement = self.statement(select)?;
        let end: Option<i64> = statement.query_row([group.name.as_str()], |row| row.get(0))?;
        Ok(end.map(|end| Duration::from_nanos(unsigned(end).saturating_sub(self.now))))
    }

    fn share_of(&self, group: &Group, owner: OwnerId) -> Outcome<Option<LeaseRow>> {
        if group.is_empty() {
            return Ok(None);
        }
        let values = params![group.name.as_str(), owner.as_bytes()];
        let select = "SELECT name, owner, token, granted_at, expires_at, broken, identity, proof, counted_from, taken, total \
            FROM share WHERE name = ?1 AND owner = ?2";
        Ok(self.rows(select, values, LeaseRow::read)?.pop())
    }

    /// The owner's share. One whose processes have gone ends here.
    pub(super) fn live_share(
        &mut self,
        group: &mut Group,
        owner: OwnerId,
    ) -> Outcome<Option<LeaseRow>> {
        match self.share_of(group, owner)? {
            Some(share) if self.has_ended(&share) => {
                self.remove_share(group, &share)?;
                self.save_and_wake(group)?;
                Ok(None)
            }
            found => Ok(found),
        }
    }

    /// The caller has checked that the group leaves enough.
    pub(super) fn grant_share(&mut self, group: &mut Group, ask: &AcquireStep) -> Outcome<Granted> {
        let token = self.take_tokens(0)?.first;
        let ends = self.now.saturating_add(ask.ttl_ns);
        let (taken, total) = columns(ask.share);
        self.count_in(group, ask.share)?;
        let row = params![
            ask.name.as_str(),
            ask.owner.as_bytes(),
            token,
            signed(self.now),
            signed(ends),
            ask.identity,
            ask.proof,
            taken,
            total
        ];
        let insert = "INSERT INTO share (name, owner, token, granted_at, expires_at, identity, proof, taken, total) \
            VALUES (?1, ?2, ?3, ?4, ?5, ?6, ?7, ?8, ?9)";
        self.execute(insert, row)?;
        self.save(group)?;
        Granted::read(token, ends, ask.share)
    }

    /// Counts a share that is about to be added. The first one must not revive the rows of an earlier group.
    fn count_in(&self, group: &mut Group, share: Share) -> Outcome<()> {
        if group.is_empty() {
            self.execute("DELETE FROM share WHERE name = ?1", [group.name.as_str()])?;
        }
        let (taken, total) = columns(share);
        (group.taken, group.total) = (group.taken.saturating_add(taken), total);
        Ok(())
    }

    /// Extends a live share to `ttl_ns` from now; never shortens it. `None`: it is broken.
    pub(super) fn lengthen_share(
        &self,
        group: &mut Group,
        mut share: LeaseRow,
        ttl_ns: u64,
    ) -> Outcome<Option<Granted>> {
        if share.broken {
            return Ok(None);
        }
        let asked = self.now.saturating_add(ttl_ns);
        if asked > share.expires_at {
            share.counts_from = self.now;
        }
        share.expires_at = asked.max(share.expires_at.saturating_add(1));
        self.update_share(&share)?;
        self.save(group)?;
        Granted::read(share.token, share.expires_at, share.share).map(Some)
    }

    /// As [`Tables::release`], for a share.
    pub(super) fn release_share(
        &mut self,
        group: &mut Group,
        owner: OwnerId,
        seen: Option<u64>,
    ) -> Outcome<Ended> {
        let Some(share) = self.share_of(group, owner)? else { return Ok(Ended::Gone) };
        let is_as_seen = seen.is_none_or(|seen| seen == share.expires_at);
        if !is_as_seen && !self.has_ended(&share) {
            return Ok(Ended::Renewed(share.expires_at));
        }
        self.remove_share(group, &share)?;
        self.save_and_wake(group)?;
        Ok(if is_as_seen { Ended::Done } else { Ended::Gone })
    }

    /// Makes the owner's exclusive lease a reader's, with the same token, end and processes. Returns the share that the
    /// owner has then. `None`: it holds nothing, or is broken.
    pub(crate) fn downgrade(&mut self, name: &LockName, owner: OwnerId) -> Outcome<Option<Share>> {
        match self.held(name)? {
            Held::Alone(lease) if lease.owner == owner && !lease.broken => {
                let mut group = Group::empty(name, lease.granted_at);
                self.count_in(&mut group, Share::Shared)?;
                let insert = "INSERT INTO share \
                    (name, owner, token, granted_at, expires_at, broken, identity, proof, counted_from, taken, total) \
                    SELECT name, owner, token, granted_at, expires_at, broken, identity, proof, counted_from, 1, NULL \
                    FROM lease WHERE name = ?1";
                self.execute(insert, [name.as_str()])?;
                self.save(&mut group)?;
                self.wake_front(&group)?;
                Ok(Some(Share::Shared))
            }
            Held::Shared(mut group) => {
                let own = self.live_share(&mut group, owner)?;
                Ok(own.filter(|own| !own.broken).map(|own| own.share))
            }
            Held::Alone(_) | Held::Free => Ok(None),
        }
    }

    /// The caller saves the group afterwards.
    pub(super) fn update_share(&self, share: &LeaseRow) -> Outcome<()> {
        let row = params![
            share.name.as_str(),
            share.token,
            signed(share.granted_at),
            signed(share.expires_at),
            signed(share.counts_from),
            share.broken,
            share.proof.as_ref().map(write_proof)
        ];
        let update = "UPDATE share SET granted_at = ?3, expires_at = ?4, counted_from = ?5, broken = ?6, proof = ?7 \
            WHERE name = ?1 AND token = ?2";
        self.execute(update, row)
    }

    /// The caller saves the group afterwards.
    pub(super) fn remove_share(&self, group: &mut Group, share: &LeaseRow) -> Outcome<()> {
        group.give_up(share.taken);
        let delete = "DELETE FROM share WHERE name = ?1 AND token = ?2";
        self.execute(delete, params![share.name.as_str(), share.token])
    }

    /// Saves a group that shares have left, and wakes the waiters who fit now.
    pub(super) fn save_and_wake(&mut self, group: &mut Group) -> Outcome<()> {
        self.save(group)?;
        self.wake_fitting(&group.name, group.load())
    }

    /// Writes the group's row in `lease`, or removes it with the last share.
    fn save(&self, group: &mut Group) -> Outcome<()> {
        let row = params![
            group.name.as_str(),
            group.id.as_bytes(),
            signed(group.since.min(self.now)),
            signed(self.now),
            group.taken,
            group.total
        ];
        // An UPDATE would not do: the trigger `lease_never_shorter` would keep the end of a share that has gone.
        let insert = "INSERT OR REPLACE INTO lease \
            (name, owner, token, granted_at, expires_at, broken, identity, proof, counted_from, taken, total) \
            SELECT name, ?2, token, ?3, expires_at, broken, identity, NULL, ?4, ?5, ?6 FROM share \
            WHERE name = ?1 ORDER BY expires_at DESC LIMIT 1";
        if self.statement(insert)?.execute(row)? == 0 {
            group.taken = 0;
            self.execute(DELETE_LEASE, [group.name.as_str()])?;
        }
        Ok(())
    }
}
