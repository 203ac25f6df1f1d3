//! The holders that a majority of the nodes has, and breaking their leases.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use redis::Cmd;

use super::{client::RedlockClient, script};
use crate::{
    Break, Error, ErrorKind, HolderInfo, Identity, LockName, Result, Share,
    backend::redis::{
        breaking::Breaking,
        format::{self, LockState},
        script as single,
    },
};

/// The leases of each owner: one for each node that has it, with its position there.
type Leases = BTreeMap<Vec<u8>, Vec<(usize, LockState)>>;

/// What the nodes have answered to a read or a break.
struct Answers {
    leases: Leases,
    /// How many nodes failed, or did not answer in time.
    unheard: usize,
}

impl RedlockClient {
    /// The earliest first.
    pub(super) async fn holders(&self, name: &LockName) -> Result<Vec<HolderInfo>> {
        Ok(self.with_majority(name, self.read_leases(name).await?))
    }

    /// Breaks the lease of `holder`, or all leases, and returns the earliest. Reads first, so that a slow node does not break
    /// the next holder's lock.
    pub(super) async fn break_leases(
        &self,
        name: &LockName,
        holder: Option<&str>,
        when: Break,
    ) -> Result<Option<HolderInfo>> {
        let meant = self.to_be_broken(self.read_leases(name).await?, holder);
        if meant.leases.is_empty() {
            return Ok(None);
        }
        let take = (&*script::BREAK, self.call(&script::BREAK, name, b""));
        let breaking = Breaking::new(self.call_to_read(name), take, self.format, when);
        let (limit, owner_len) = (self.call_limit, self.format.owner_len());
        let shared = Arc::new((breaking, meant));
        let asked = self.ask_all(|node| {
            let shared = Arc::clone(&shared);
            async move {
                let (breaking, meant) = &*shared;
                let is_meant = |seen: &LockState| meant.leases.contains_key(seen.owner(owner_len));
                breaking.of(&node.link, limit, &is_meant).await
            }
        });
        let answers = self.receive(asked, ErrorKind::Indeterminate, |_, _| false).await?;
        let broken = self.by_owner(answers);
        self.check_broken(name, &shared.1, &broken)?;
        let earliest = self.with_majority(name, broken).into_iter().next();
        Ok(earliest.map(|holder| HolderInfo { broken: true, ..holder }))
    }

    /// Fails if the nodes that failed decide whether a holder was broken on a majority. Renewals may fill in the others.
    fn check_broken(&self, name: &LockName, meant: &Answers, broken: &Answers) -> Result<()> {
        let (quorum, failed) = (self.count().quorum(), broken.unheard);
        let is_open = |(owner, found): (&Vec<u8>, &Vec<_>)| {
            let done = broken.leases.get(owner).map_or(0, Vec::len);
            found.len() + meant.unheard >= quorum && done < quorum && done + failed >= quorum
        };
        if !meant.leases.iter().any(is_open) {
            return Ok(());
        }
        let message = format!(
            "redlock: `{name}` may still be held: the break failed on {failed} of the {} nodes. Break it again when they are back",
            self.nodes.len()
        );
        Err(Error::new(ErrorKind::Indeterminate, message))
    }

    /// An owner counts as a holder if the nodes that were not heard could give it a majority.
    fn to_be_broken(&self, read: Answers, holder: Option<&str>) -> Answers {
        let Answers { mut leases, unheard } = read;
        let quorum = self.count().quorum();
        // While nobody has a majority, the other owners can still block the lock.
        if holder.is_some() || leases.values().any(|found| found.len() >= quorum) {
            leases.retain(|owner, found| {
                found.len() + unheard >= quorum
                    && holder.is_none_or(|holder| format::shown(owner) == holder)
            });
        }
        Answers { leases, unheard }
    }

    fn call_to_read(&self, name: &LockName) -> Cmd {
        let mut call = self.call(&single::HOLDER, name, b"");
        call.arg(Share::HOLDERS_MAX);
        call
    }

    async fn read_leases(&self, name: &LockName) -> Result<Answers> {
        let (limit, call) = (self.call_limit, Arc::new(self.call_to_read(name)));
        let asked = self.ask_all(|node| {
            let call = Arc::clone(&call);
            async move { node.read_lock(limit, &call).await }
        });
        let length = self.format.owner_len();
        let alike = |one: &Vec<LockState>, other: &Vec<LockState>| {
            let [one, other] = [one, other].map(|leases| {
                leases.iter().map(|seen| seen.owner(length)).collect::<BTreeSet<_>>()
            });
            one == other
        };
        Ok(self.by_owner(self.receive(asked, ErrorKind::Unavailable, alike).await?))
    }

    fn by_owner(&self, nodes: Vec<Vec<LockState>>) -> Answers {
        let unheard = self.nodes.len() - nodes.len();
        let (mut leases, owner_len) = (Leases::new(), self.format.owner_len());
        for (position, seen) in nodes.into_iter().flat_map(|node| node.into_iter().enumerate()) {
            leases.entry(seen.owner(owner_len).to_vec()).or_default().push((position, seen));
        }
        Answers { leases, unheard }
    }

    fn with_majority(&self, name: &LockName, answers: Answers) -> Vec<HolderInfo> {
        let Answers { leases, unheard } = answers;
        let holders = leases.into_values().filter_map(|found| self.holder_of(name, found, unheard));
        let mut holders: Vec<_> = holders.collect();
        holders.sort_by_key(|(position, _)| *position);
        holders.into_iter().map(|(_, holder)| holder).collect()
    }

    /// The owner with the end of its majority, and its position. The nodes' orders may differ, so the middle position counts.
    fn holder_of(
        &self,
        name: &LockName,
        mut found: Vec<(usize, LockState)>,
        unheard: usize,
    ) -> Option<(usize, HolderInfo)> {
        let (last_of_majority, owner_len) = (self.count().quorum() - 1, self.format.owner_len());
        found.sort_by_key(|(position, _)| *position);
        let position = found.get(last_of_majority)?.0;
        found.sort_by_key(|(_, seen)| Reverse(seen.pttl));
        // The nodes that were not heard may have a renewal that some of these have missed.
        let pttl = found.get(last_of_majority.saturating_sub(unheard))?.1.pttl;
        let lease = LockState { pttl, ..found.get(last_of_majority)?.1.clone() };
        let mut holder = format::holder(self.format, name, &lease)?;
        // A node that got the lease from a renewal by owner id knows neither who holds it nor since when.
        let is_known = |holder: &HolderInfo| holder.identity != Identity::default();
        let mut all = found.iter().filter_map(|(_, seen)| format::holder(self.format, name, seen));
        if !is_known(&holder)
            && let Some(known) = all.find(is_known)
        {
            holder = HolderInfo { ends_in: holder.ends_in, broken: holder.broken, ..known };
        }
        // A node may have missed a downgrade.
        if found.iter().any(|(_, seen)| seen.share(owner_len) == Share::Shared) {
            holder.share = Share::Shared;
        }
        Some((position, holder))
    }
}
