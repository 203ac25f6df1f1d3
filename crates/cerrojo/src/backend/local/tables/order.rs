//! Who in a queue may enter beside the holders, and who is woken.
//!
//! Nobody passes a waiter that is blocked. So only the first blocked waiter watches the shares of a name: it looks for dead
//! holders, and that wakes all who fit. If all waiters watched all holders, each death would make every waiter read every share.

use super::{
    Tables,
    record::{AcquireStep, Peer, read_name, read_proof},
    shares::{Group, Held},
    waiters::QueueRow,
};
use crate::{
    LockName, Share,
    backend::local::{
        error::Outcome,
        process::{Machine, Proof},
    },
    spi::{Admission, Load},
};

/// Where a request stands behind the holders and the waiters before it.
pub(super) struct Place {
    share: Share,
    load: Load,
    /// Whether it asks for permits, and nobody before it has said how many there are.
    lacks_total: bool,
    /// Whether a waiter before it is blocked.
    pub(super) is_behind: bool,
    /// Whether its own row was reached. That is so for every queued request that may enter.
    pub(super) is_queued: bool,
    /// The waiters whose end may let it in.
    pub(super) proofs: Vec<Proof>,
    to_wake: Vec<QueueRow>,
}

impl Place {
    pub(super) fn admission(&self) -> Admission {
        self.load.admits(self.share)
    }

    /// Adds a waiter that stands before the request. True: later ones change nothing.
    fn add(&mut self, waiter: &QueueRow, machine: &Machine) -> Outcome<bool> {
        let fits = self.load.admits(waiter.share) != Admission::Wait;
        let load = self.load.with(waiter.share);
        // A heartbeat outlasts its process, so the few waiters that decide are checked.
        if load.admits(self.share) != self.admission() || !(fits || self.is_behind) {
            let proof = read_proof(waiter.proof.as_deref())?;
            let is_gone = proof.as_ref().is_some_and(|proof| proof.all_gone(machine));
            if is_gone || fits {
                // The failed wake-up of a dead process removes it from all queues.
                self.to_wake.push(waiter.clone());
            }
            if is_gone {
                return Ok(false);
            }
            self.proofs.extend(proof);
        }
        self.load = load;
        self.is_behind |= !fits;
        self.lacks_total &= !matches!(waiter.share, Share::Permits(_));
        Ok(self.is_behind && !self.lacks_total)
    }
}

/// The head of a queue.
struct Front {
    /// Those who may enter, or will be refused for their number of permits.
    fitting: Vec<QueueRow>,
    /// The next one, unless a fitting one is exclusive.
    blocked: Option<QueueRow>,
}

impl Tables {
    /// The place of a request behind these shares. `None` stands for an exclusive holder.
    pub(super) fn place(&mut self, ask: &AcquireStep, group: Option<&Group>) -> Outcome<Place> {
        let mut place = Place {
            share: ask.share,
            load: group.map_or(Load::default().with(Share::Exclusive), Group::load),
            lacks_total: matches!(ask.share, Share::Permits(_))
                && !group.is_some_and(Group::has_permits),
            is_behind: false,
            is_queued: false,
            proofs: Vec::new(),
            to_wake: Vec::new(),
        };
        let queue = self.queue_until(&ask.name, &mut |waiter| {
            place.is_queued = waiter.owner == ask.owner;
            Ok(place.is_queued || (waiter.is_alive && place.add(waiter, &self.machine)?))
        })?;
        self.remove_gone(&queue)?;
        place.to_wake.drain(..).for_each(|waiter| self.wake(&ask.name, &waiter));
        Ok(place)
    }

    fn front(&mut self, name: &LockName, mut load: Load) -> Outcome<Front> {
        let mut is_blocked = false;
        let mut queue = self.queue_until(name, &mut |waiter| {
            if !waiter.is_alive {
                return Ok(false);
            }
            is_blocked = load.admits(waiter.share) == Admission::Wait;
            load = load.with(waiter.share);
            Ok(is_blocked || waiter.share.is_exclusive())
        })?;
        self.remove_gone(&queue)?;
        queue.retain(|waiter| waiter.is_alive);
        let blocked = if is_blocked { queue.pop() } else { None };
        Ok(Front { fitting: queue, blocked })
    }

    /// Wakes the waiters who fit beside holders with this load.
    pub(super) fn wake_fitting(&mut self, name: &LockName, load: Load) -> Outcome<()> {
        self.front(name, load)?.fitting.iter().for_each(|waiter| self.wake(name, waiter));
        Ok(())
    }

    /// Wakes the waiters who fit, and the next one, which then watches the shares.
    pub(super) fn wake_front(&mut self, group: &Group) -> Outcome<()> {
        let Front { fitting, blocked } = self.front(&group.name, group.load())?;
        fitting.iter().chain(&blocked).for_each(|waiter| self.wake(&group.name, waiter));
        Ok(())
    }

    /// Wakes the first waiter, whether it fits or has to watch the shares from now on.
    pub(super) fn wake_first(&mut self, name: &LockName) -> Outcome<()> {
        let queue = self.head_of_queue(name)?;
        if let Some(first) = self.first_of(queue)? {
            self.wake(name, &first);
        }
        Ok(())
    }

    /// Wakes those whom a change of the queue or of the holders concerns.
    pub(super) fn wake_next(&mut self, name: &LockName) -> Outcome<()> {
        match self.held(name)? {
            Held::Free => self.wake_fitting(name, Load::default()),
            Held::Shared(group) => self.wake_front(&group),
            Held::Alone(_) => Ok(()),
        }
    }

    /// Wakes this process's waiters at the front of shared names. Nobody else does when a waiter before them is stopped,
    /// or is an older program that leaves.
    pub(super) fn wake_own_fronts(&mut self, this_peer: &Peer) -> Outcome<()> {
        let select = "SELECT DISTINCT lease.name \
            FROM waiter JOIN lease ON lease.name = waiter.name \
            WHERE waiter.peer = ?1 AND lease.taken IS NOT NULL";
        let names = self.rows(select, [this_peer.peer.as_bytes()], |row| {
            read_name(&row.get::<_, String>(0)?)
        })?;
        for name in names {
            let Held::Shared(group) = self.held(&name)? else { continue };
            let Front { fitting, blocked } = self.front(&name, group.load())?;
            let is_own = |waiter: &&QueueRow| waiter.peer == this_peer.peer;
            fitting.iter().filter(is_own).for_each(|waiter| self.wake(&name, waiter));
            if let Some(blocked) = blocked
                && (is_own(&&blocked) || self.is_dead(&blocked)?)
            {
                self.wake(&name, &blocked);
            }
        }
        Ok(())
    }
}
