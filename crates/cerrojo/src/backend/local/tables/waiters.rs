//! The queues of waiters, one for each name.

use std::{sync::Arc, time::Duration};

use rusqlite::params;

use super::{
    Tables,
    record::{read_name, read_proof, signed, unsigned},
};
use crate::{
    Identity, LockName, OwnerId, WaiterInfo,
    backend::local::{
        error::Outcome,
        process::Proof,
        sockets::{PeerId, Wake},
    },
    clock::Instant,
};

/// How long a heartbeat is valid. A stopped process at the head of a queue delays the others for so long.
const HEARTBEAT_TTL: Duration = Duration::from_secs(2);

/// A process with waiters.
#[derive(Clone, Debug)]
pub(crate) struct Peer {
    pub(crate) peer: PeerId,
    pub(crate) proof: Option<Arc<str>>,
}

/// One row of a queue.
pub(super) struct QueueRow {
    pub(super) owner: OwnerId,
    peer: PeerId,
    alive_until: u64,
    proof: Option<Proof>,
}

/// A waiter of this process, as the tables have it.
#[derive(Clone, Debug)]
pub(crate) struct WaiterState {
    pub(crate) owner: OwnerId,
    /// Whether its lock appears to be free.
    pub(crate) may_enter: bool,
    /// The processes whose end frees the lock early.
    pub(crate) proof: Option<Proof>,
}

impl Tables {
    /// Records the heartbeat of a process with waiters.
    pub(super) fn heartbeat(&self, this_peer: &Peer, now: u64) -> Outcome<()> {
        let alive_until = Instant::from_nanos(now) + HEARTBEAT_TTL;
        let row =
            params![this_peer.peer.as_bytes(), this_peer.proof, signed(alive_until.as_nanos())];
        self.execute(sql!("heartbeat"), row)
    }

    /// Records a heartbeat, and returns the state of the process's waiters.
    pub(crate) fn tick(&self, this_peer: &Peer) -> Outcome<Vec<WaiterState>> {
        let now = self.now;
        self.heartbeat(this_peer, now)?;
        self.rows(sql!("waiting"), params![this_peer.peer.as_bytes(), signed(now)], |row| {
            let expires_at: Option<i64> = row.get(1)?;
            Ok(WaiterState {
                owner: OwnerId::from_bytes(row.get(0)?),
                may_enter: expires_at.is_none_or(|expires_at| expires_at <= signed(now)),
                proof: read_proof(row.get(2)?)?,
            })
        })
    }

    /// Wakes the first waiter, if the lock is free.
    pub(super) fn wake_next(&mut self, name: &LockName, now: u64) -> Outcome<()> {
        if self.live(name, now)?.is_none() { self.wake_first(name, now) } else { Ok(()) }
    }

    /// Wakes the first waiter of a free lock.
    pub(super) fn wake_first(&mut self, name: &LockName, now: u64) -> Outcome<()> {
        let queue = self.head_of_queue(name, now)?;
        if let Some(first) = self.first_of(queue, now)? {
            self.wake(name, &first);
        }
        Ok(())
    }

    pub(super) fn wake(&mut self, name: &LockName, first: &QueueRow) {
        self.effects.wakes.push(Wake { peer: first.peer, owner: first.owner, name: name.clone() });
    }

    /// The first waiter whose process has a recent heartbeat. Others are skipped, and removed if they have gone.
    pub(super) fn first_of(&mut self, queue: Vec<QueueRow>, now: u64) -> Outcome<Option<QueueRow>> {
        let mut gone = vec![];
        let mut first = None;
        for waiter in queue {
            if is_alive(waiter.alive_until, now) {
                first = Some(waiter);
                break;
            }
            if waiter.proof.as_ref().is_none_or(|proof| proof.all_gone(&self.machine)) {
                gone.push(waiter.peer);
            }
        }
        for peer in gone {
            self.remove_peer(peer)?;
        }
        Ok(first)
    }

    /// The waiters whose process has a recent heartbeat. Of a waiter's identity the tables have only the pid.
    pub(crate) fn waiters(&self, name: &LockName) -> Outcome<Vec<WaiterInfo>> {
        let queue = self.queue_until(name, self.now, WaiterInfo::LISTED_MAX)?;
        let alive = queue.into_iter().filter(|row| is_alive(row.alive_until, self.now));
        let info = |row: QueueRow| {
            let pid = row.proof.as_ref().and_then(Proof::first_pid);
            WaiterInfo::new(&row.owner, Identity { pid, ..Identity::default() })
        };
        Ok(alive.map(info).collect())
    }

    /// The queue up to its first waiter with a recent heartbeat. A lock server may have thousands behind that one.
    pub(super) fn head_of_queue(&self, name: &LockName, now: u64) -> Outcome<Vec<QueueRow>> {
        self.queue_until(name, now, 1)
    }

    /// The queue, until it has `alive_max` waiters with a recent heartbeat.
    fn queue_until(&self, name: &LockName, now: u64, alive_max: usize) -> Outcome<Vec<QueueRow>> {
        let mut statement = self.statement(sql!("queue"))?;
        let (mut rows, mut queue, mut alive) = (statement.query([name.as_str()])?, Vec::new(), 0);
        while alive < alive_max
            && let Some(row) = rows.next()?
        {
            let alive_until = unsigned(row.get::<_, Option<i64>>(2)?.unwrap_or(0));
            alive += usize::from(is_alive(alive_until, now));
            queue.push(QueueRow {
                owner: OwnerId::from_bytes(row.get(0)?),
                peer: PeerId::from_bytes(row.get(1)?),
                alive_until,
                proof: read_proof(row.get(3)?)?,
            });
        }
        Ok(queue)
    }

    /// Removes a dead process from all queues, and wakes the waiters behind it.
    pub(crate) fn forget(&mut self, peer: PeerId) -> Outcome<()> {
        let names = self.remove_peer(peer)?;
        for name in names {
            self.wake_next(&read_name(&name)?, self.now)?;
        }
        Ok(())
    }

    /// Removes a process and its waiters; says for which names it waited.
    fn remove_peer(&mut self, peer: PeerId) -> Outcome<Vec<String>> {
        self.effects.gone.push(peer);
        self.statement(sql!("forget_peer"))?.execute([peer.as_bytes()])?;
        self.rows(sql!("forget_waiters"), [peer.as_bytes()], |row| Ok(row.get(0)?))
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
        let found = self.rows(sql!("peers"), [], |row| {
            let is_wanted = wanted(unsigned(row.get(1)?), read_proof(row.get(2)?)?);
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
