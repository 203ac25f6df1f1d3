//! The queues of waiters, one for each name.

use std::{collections::HashSet, time::Duration};

use rusqlite::params;

use super::{
    Tables,
    record::{Peer, read_name, read_proof, read_share, read_text, signed, unsigned},
};
use crate::{
    Identity, LockName, OwnerId, Share, WaiterInfo,
    backend::local::{
        error::{LocalError, Outcome},
        process::Proof,
        sockets::{PeerId, Wake},
    },
    clock::Instant,
    spi::note::Note,
};

pub(super) const DELETE_WAITER: &str = "DELETE FROM waiter WHERE owner = ?1";
const DELETE_WAITERS_OF_PEER: &str = "DELETE FROM waiter WHERE peer = ?1 RETURNING name";
pub(super) const SELECT_QUEUE: &str = "SELECT waiter.owner, waiter.peer, peer.alive_until, peer.proof, waiter.share \
    FROM waiter LEFT JOIN peer ON peer.id = waiter.peer WHERE waiter.name = ?1 \
    ORDER BY waiter.place";

/// How long a heartbeat is valid. A stopped process at the head of a queue delays the others for so long.
const HEARTBEAT_TTL: Duration = Duration::from_secs(2);
/// After so long without a heartbeat, the waiters of a process join again at the back.
const PLACE_TTL: Duration = Duration::from_secs(6);

/// One row of a queue.
#[derive(Clone)]
pub(super) struct QueueRow {
    pub(super) owner: OwnerId,
    pub(super) share: Share,
    pub(super) peer: PeerId,
    /// Whether its process has a recent heartbeat. Other waiters are passed over.
    pub(super) is_alive: bool,
    /// As it is stored: few are ever read.
    pub(super) proof: Option<String>,
}

/// The waiters of this process, as the tables have them.
#[derive(Debug, Default)]
pub(crate) struct Waiting {
    pub(crate) owners: HashSet<OwnerId>,
    /// Those to wake. They get no message, which could be lost like the one that it makes up for.
    pub(crate) next: Vec<OwnerId>,
    /// The processes whose end frees one of their locks early.
    pub(crate) proofs: Vec<Proof>,
}

impl Tables {
    /// Records the heartbeat of a process with waiters.
    pub(super) fn heartbeat(&self, this_peer: &Peer) -> Outcome<()> {
        let alive_until = Instant::from_nanos(self.now) + HEARTBEAT_TTL;
        let row =
            params![this_peer.peer.as_bytes(), this_peer.proof, signed(alive_until.as_nanos())];
        let insert = "INSERT INTO peer (id, proof, alive_until) VALUES (?1, ?2, ?3) \
            ON CONFLICT (id) DO UPDATE SET alive_until = excluded.alive_until";
        self.execute(insert, row)
    }

    /// Takes the places of a process that was silent for too long. Fails if an operator has removed this waiter.
    pub(super) fn check_standing(&self, this_peer: &Peer, waiter: Option<OwnerId>) -> Outcome<()> {
        let (peer, owner) = (this_peer.peer.as_bytes(), waiter.as_ref().map(OwnerId::as_bytes));
        let select = "SELECT (SELECT alive_until FROM peer WHERE id = ?1), \
            EXISTS (SELECT 1 FROM removed_waiter WHERE owner = ?2)";
        let (alive_until, is_removed): (Option<i64>, bool) = self
            .statement(select)?
            .query_row(params![peer, owner], |row| Ok((row.get(0)?, row.get(1)?)))?;
        if is_removed {
            return Err(LocalError::WaiterRemoved);
        }
        let silence = alive_until
            .map(|until| Instant::from_nanos(self.now).since(Instant::from_nanos(unsigned(until))));
        if silence.is_some_and(|silence| silence + HEARTBEAT_TTL >= PLACE_TTL) {
            // They have been passed over, so nobody needs a wake-up.
            self.rows(DELETE_WAITERS_OF_PEER, [peer], |_| Ok(()))?;
        }
        Ok(())
    }

    /// Records a heartbeat, wakes who is next for each free lock that the process waits for, and returns its waiters.
    pub(crate) fn tick(&mut self, this_peer: &Peer) -> Outcome<Waiting> {
        let (now, earlier_wakes) = (signed(self.now), self.effects.wakes.len());
        self.check_standing(this_peer, None)?;
        self.heartbeat(this_peer)?;
        self.wake_own_fronts(this_peer)?;
        // Thousands of waiters may have one lock, or one holder.
        let (mut waiting, mut free, mut proofs) =
            (Waiting::default(), HashSet::new(), HashSet::new());
        let select = "SELECT waiter.owner, waiter.name, lease.expires_at, lease.proof FROM waiter \
            LEFT JOIN lease ON lease.name = waiter.name AND lease.granted_at <= ?2 \
            WHERE waiter.peer = ?1";
        self.rows(select, params![this_peer.peer.as_bytes(), now], |row| {
            waiting.owners.insert(OwnerId::from_bytes(row.get(0)?));
            if row.get::<_, Option<i64>>(2)?.is_none_or(|expires_at| expires_at <= now) {
                free.insert(row.get::<_, String>(1)?);
            } else if let Some(proof) = read_text(row, 3)?
                && proofs.insert(proof.to_owned())
            {
                waiting.proofs.extend(read_proof(Some(proof))?);
            }
            Ok(())
        })?;
        for name in free {
            self.wake_next(&read_name(&name)?)?;
        }
        let own =
            self.effects.wakes.extract_if(earlier_wakes.., |wake| wake.peer == this_peer.peer);
        waiting.next = own.map(|wake| wake.owner).collect();
        Ok(waiting)
    }

    pub(super) fn wake(&mut self, name: &LockName, waiter: &QueueRow) {
        let (peer, owner) = (waiter.peer, waiter.owner);
        self.effects.wakes.push(Wake { peer, owner, name: name.clone() });
    }

    /// The first waiter whose process has a recent heartbeat. Others are skipped, and removed if they have gone.
    pub(super) fn first_of(&mut self, head: Vec<QueueRow>) -> Outcome<Option<QueueRow>> {
        self.remove_gone(&head)?;
        Ok(head.into_iter().find(|waiter| waiter.is_alive))
    }

    /// Removes the processes of these waiters that have no recent heartbeat, unless they may be only stopped.
    pub(super) fn remove_gone(&mut self, queue: &[QueueRow]) -> Outcome<()> {
        let mut checked = Vec::new();
        for waiter in queue {
            if waiter.is_alive || checked.contains(&waiter.peer) {
                continue;
            }
            checked.push(waiter.peer);
            if waiter.proof.is_none() || self.is_dead(waiter)? {
                self.remove_peer(waiter.peer)?;
            }
        }
        Ok(())
    }

    pub(super) fn is_dead(&self, waiter: &QueueRow) -> Outcome<bool> {
        Ok(read_proof(waiter.proof.as_deref())?.is_some_and(|proof| proof.all_gone(&self.machine)))
    }

    /// The waiters whose process has a recent heartbeat.
    pub(crate) fn waiters(&self, name: &LockName) -> Outcome<Vec<WaiterInfo>> {
        let mut listed = Vec::new();
        self.queue_until(name, &mut |waiter| {
            if waiter.is_alive {
                listed.push(self.waiter_info(waiter)?);
            }
            Ok(listed.len() == WaiterInfo::LISTED_MAX)
        })?;
        Ok(listed)
    }

    /// Of an earlier release's waiter the tables have only the pid.
    fn waiter_info(&self, waiter: &QueueRow) -> Outcome<WaiterInfo> {
        let select = "SELECT identity, since FROM waiter WHERE owner = ?1";
        let (note, since): (Option<String>, Option<i64>) = self
            .statement(select)?
            .query_row([waiter.owner.as_bytes()], |row| Ok((row.get(0)?, row.get(1)?)))?;
        let pid = read_proof(waiter.proof.as_deref())?.as_ref().and_then(Proof::first_pid);
        let note = note.and_then(|note| Note::read(note.as_bytes()));
        let identity = note.map_or(Identity { pid, ..Identity::default() }, |note| note.identity());
        let waited_for =
            since.map(|since| Duration::from_nanos(self.now.saturating_sub(unsigned(since))));
        Ok(WaiterInfo {
            share: waiter.share,
            waited_for,
            ..WaiterInfo::new(&waiter.owner, identity)
        })
    }

    /// Removes the waiter with this short owner id, and wakes it. Its next request finds that out.
    pub(crate) fn break_waiter(
        &mut self,
        name: &LockName,
        id: &str,
    ) -> Outcome<Option<WaiterInfo>> {
        let last = self.queue_until(name, &mut |waiter| Ok(waiter.owner.short() == id))?.pop();
        let Some(waiter) = last.filter(|last| last.owner.short() == id) else { return Ok(None) };
        let info = self.waiter_info(&waiter)?;
        self.leave(name, waiter.owner)?;
        self.forget_removal(waiter.owner)?;
        let insert = "INSERT OR REPLACE INTO removed_waiter (owner, peer) VALUES (?1, ?2)";
        self.execute(insert, [waiter.owner.as_bytes(), waiter.peer.as_bytes()])?;
        self.wake(name, &waiter);
        Ok(Some(info))
    }

    /// Also forgets the removals that processes have not seen before their end.
    pub(crate) fn forget_removal(&self, owner: OwnerId) -> Outcome<()> {
        let delete =
            "DELETE FROM removed_waiter WHERE owner = ?1 OR peer NOT IN (SELECT id FROM peer)";
        self.execute(delete, [owner.as_bytes()])
    }

    /// The queue up to its first waiter with a recent heartbeat. A lock server may have thousands behind that one.
    pub(super) fn head_of_queue(&self, name: &LockName) -> Outcome<Vec<QueueRow>> {
        self.queue_until(name, &mut |waiter| Ok(waiter.is_alive))
    }

    /// The queue, up to and with the first waiter that `is_last`.
    pub(super) fn queue_until(
        &self,
        name: &LockName,
        is_last: &mut dyn FnMut(&QueueRow) -> Outcome<bool>,
    ) -> Outcome<Vec<QueueRow>> {
        let mut statement = self.statement(SELECT_QUEUE)?;
        let (mut rows, mut queue) = (statement.query([name.as_str()])?, Vec::new());
        while let Some(row) = rows.next()? {
            let alive_until = unsigned(row.get::<_, Option<i64>>(2)?.unwrap_or(0));
            let waiter = QueueRow {
                owner: OwnerId::from_bytes(row.get(0)?),
                share: read_share(read_text(row, 4)?)?,
                peer: PeerId::from_bytes(row.get(1)?),
                is_alive: is_alive(alive_until, self.now),
                proof: row.get(3)?,
            };
            let is_done = is_last(&waiter)?;
            queue.push(waiter);
            if is_done {
                break;
            }
        }
        Ok(queue)
    }

    /// Removes a dead process from all queues, and wakes the waiters behind it.
    pub(crate) fn forget(&mut self, peer: PeerId) -> Outcome<()> {
        let mut names = self.remove_peer(peer)?;
        // A process may have thousands of readers in one queue.
        names.dedup();
        for name in names {
            self.wake_next(&read_name(&name)?)?;
        }
        Ok(())
    }

    /// Removes a process and its waiters; says for which names it waited.
    fn remove_peer(&mut self, peer: PeerId) -> Outcome<Vec<String>> {
        self.effects.gone.push(peer);
        self.statement("DELETE FROM peer WHERE id = ?1")?.execute([peer.as_bytes()])?;
        self.rows(DELETE_WAITERS_OF_PEER, [peer.as_bytes()], |row| Ok(row.get(0)?))
    }

    pub(super) fn gone_peers(&self) -> Outcome<Vec<PeerId>> {
        self.peers(|_, proof| proof.is_some_and(|proof| proof.all_gone(&self.machine)))
    }

    /// Removes the processes without a recent heartbeat. One that was only stopped queues again when it continues.
    pub(super) fn forget_silent(&mut self) -> Outcome<()> {
        let now = self.now;
        let silent = self.peers(|alive_until, _| !is_alive(alive_until, now))?;
        silent.into_iter().try_for_each(|peer| self.remove_peer(peer).map(drop))
    }

    fn peers(&self, wanted: impl Fn(u64, Option<Proof>) -> bool) -> Outcome<Vec<PeerId>> {
        let found = self.rows("SELECT id, alive_until, proof FROM peer", [], |row| {
            let is_wanted = wanted(unsigned(row.get(1)?), read_proof(read_text(row, 2)?)?);
            Ok(is_wanted.then(|| row.get(0).map(PeerId::from_bytes)).transpose()?)
        });
        Ok(found?.into_iter().flatten().collect())
    }
}

/// Whether a heartbeat is valid. One that lasts too long comes from a clock that was ahead of ours.
fn is_alive(alive_until: u64, now: u64) -> bool {
    let (now, alive_until) = (Instant::from_nanos(now), Instant::from_nanos(alive_until));
    now < alive_until && alive_until <= now + HEARTBEAT_TTL
}
