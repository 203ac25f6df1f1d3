//! The operator's steps: list, break and prune.

use std::collections::BTreeMap;

use rusqlite::params;

use super::{
    Tables,
    record::{LeaseRow, signed, unsigned},
    shares::{DELETE_LEASE, Group, Held},
};
use crate::{Activity, HolderInfo, LockName, OwnerId, backend::local::error::Outcome, spi::Break};

/// The grants that a break has read: the end of each, by its token.
pub(crate) type Seen = BTreeMap<i64, u64>;

/// The result of a break.
#[derive(Debug)]
pub(crate) struct Broken {
    pub(crate) earliest: Option<HolderInfo>,
    /// The grants that were renewed since they were read, and so are not broken.
    pub(crate) renewed: Seen,
}

impl Tables {
    /// Up to `limit` holders, the earliest first.
    pub(crate) fn holders(&mut self, name: &LockName, limit: usize) -> Outcome<Vec<HolderInfo>> {
        let (leases, _) = self.leases(name, limit)?;
        Ok(leases.into_iter().map(|lease| lease.into_holder(self.now)).collect())
    }

    /// Up to `limit` live leases, the earliest first, and their group if they are shares.
    fn leases(&mut self, name: &LockName, limit: usize) -> Outcome<(Vec<LeaseRow>, Option<Group>)> {
        match self.held(name)? {
            Held::Free => Ok((Vec::new(), None)),
            Held::Alone(lease) => Ok((vec![lease], None)),
            Held::Shared(mut group) => {
                self.remove_dead(&mut group)?;
                Ok((self.shares(&group, limit)?, Some(group)))
            }
        }
    }

    pub(crate) fn list(&mut self, after: &str, limit: usize) -> Outcome<Vec<HolderInfo>> {
        let (mut listed, mut after) = (Vec::new(), after.to_owned());
        // A name's holders may turn out to be dead, and a short page would look like the last one.
        while listed.len() < limit {
            let missing = i64::try_from(limit - listed.len()).unwrap_or(i64::MAX);
            let values = params![after, signed(self.now), missing];
            let select = "\
                SELECT name, owner, token, granted_at, expires_at, broken, identity, proof, counted_from, taken, total \
                FROM lease WHERE name > ?1 AND expires_at > ?2 AND granted_at <= ?2 \
                ORDER BY name LIMIT ?3";
            let page = self.rows(select, values, LeaseRow::read)?;
            let Some(last) = page.last() else { break };
            last.name.as_str().clone_into(&mut after);
            for row in page {
                listed.extend(self.holders(&row.name, 1)?);
            }
        }
        Ok(listed)
    }

    /// False: the owner does not hold the lock.
    pub(crate) fn set_activity(
        &mut self,
        name: &LockName,
        owner: OwnerId,
        activity: Option<&Activity>,
    ) -> Outcome<bool> {
        let (leases, group) = self.leases(name, usize::MAX)?;
        let Some(own) = leases.into_iter().find(|lease| lease.owner == owner) else {
            return Ok(false);
        };
        let update = if group.is_some() {
            "UPDATE share SET identity = ?3 WHERE name = ?1 AND token = ?2"
        } else {
            "UPDATE lease SET identity = ?3 WHERE name = ?1 AND token = ?2"
        };
        let token = own.token;
        self.execute(update, params![name.as_str(), token, own.identity_with(activity)])?;
        Ok(true)
    }

    /// The grant of the holder with this short owner id, or all grants of the name.
    pub(crate) fn grants(&mut self, name: &LockName, holder: Option<&str>) -> Outcome<Seen> {
        let mut seen = Seen::new();
        for lease in self.leases(name, usize::MAX)?.0 {
            if holder.is_none_or(|holder| lease.owner.short() == holder) {
                seen.insert(lease.token, lease.expires_at);
            }
        }
        Ok(seen)
    }

    /// Breaks each of these grants whose end is the one that was seen.
    pub(crate) fn break_grants(
        &mut self,
        name: &LockName,
        seen: &Seen,
        when: Break,
    ) -> Outcome<Broken> {
        let (leases, mut group) = self.leases(name, usize::MAX)?;
        let mut broken = Broken { earliest: None, renewed: Seen::new() };
        for mut lease in leases {
            let Some(end) = seen.get(&lease.token) else { continue };
            if *end != lease.expires_at {
                broken.renewed.insert(lease.token, lease.expires_at);
                continue;
            }
            lease.broken = true;
            match (&mut group, when) {
                (None, Break::AtExpiry) => {
                    self.execute("UPDATE lease SET broken = 1 WHERE name = ?1", [name.as_str()])?;
                }
                (None, Break::Now) => self.free(name)?,
                (Some(_), Break::AtExpiry) => self.update_share(&lease)?,
                (Some(group), Break::Now) => self.remove_share(group, &lease)?,
            }
            broken.earliest.get_or_insert_with(|| lease.into_holder(self.now));
        }
        if let Some(group) = &mut group {
            self.save_and_wake(group)?;
        }
        Ok(broken)
    }

    fn free(&mut self, name: &LockName) -> Outcome<()> {
        self.execute(DELETE_LEASE, [name.as_str()])?;
        self.wake_next(name)
    }

    /// Removes leases that have ended and processes that are gone.
    pub(crate) fn prune(&mut self) -> Outcome<u64> {
        let (shares, mut removed) = (self.count_shares()?, 0);
        let delete =
            "DELETE FROM share WHERE name NOT IN (SELECT name FROM lease WHERE taken IS NOT NULL)";
        self.run(delete)?;
        for record in self.records()? {
            if !record.share.is_exclusive() {
                self.leases(&record.name, 0)?;
            } else if self.has_ended(&record) {
                self.free(&record.name)?;
                removed += 1;
            }
        }
        for peer in self.gone_peers()? {
            self.forget(peer)?;
            removed += 1;
        }
        Ok(removed + shares.saturating_sub(self.count_shares()?))
    }

    fn count_shares(&self) -> Outcome<u64> {
        Ok(unsigned(self.statement("SELECT count(*) FROM share")?.query_row([], |row| row.get(0))?))
    }
}
