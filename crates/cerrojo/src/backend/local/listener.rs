//! Wakes the waiters of this process, with one socket and one thread for all of them.
//!
//! A release sends the next waiter's owner id to the socket of its process. The thread also watches the holders'
//! processes. Every [`TICK`] it records a heartbeat and reads the tables, so a lost wake-up costs no more than
//! that.
//!
//! Another process deletes the socket's file if it takes this one for gone, and may be wrong about an idle one. So the
//! thread makes the socket anew, and its own process wakes it through a bell that needs no file.

use std::{collections::HashMap, sync::Arc, time::Duration};

use tokio::sync::Notify;

use super::{
    error::LocalError,
    process::{Machine, Process, Proof},
    sockets::{OWNERS_MAX, PeerId, Sockets},
    tables::{Peer, Tables, Waiting, write_proof},
    thread::Thread,
    worker::Worker,
};
use crate::{
    Instant, OwnerId,
    runtime::mutex::Mutex,
    system::{Bell, Inbox, Liveness, Watch},
};

/// How often a process with waiters records a heartbeat and checks for missed wake-ups.
pub const TICK: Duration = Duration::from_millis(500);
/// How many holders' processes one process watches; beyond that their TTLs and the tick decide.
const WATCHED_MAX: usize = 256;

/// The waiters of one open store, and the thread that listens for them.
#[derive(Debug)]
pub(super) struct Waiters {
    this_peer: Peer,
    sockets: Arc<Sockets>,
    peer: PeerId,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    waiting: HashMap<OwnerId, Arc<Notify>>,
    watched: HashMap<Process, Arc<Watch>>,
    /// The first waiter starts it.
    listener: Option<ListenerHandle>,
    ended: bool,
}

#[derive(Debug)]
struct ListenerHandle {
    thread: Thread,
    /// Makes the thread look at the state.
    bell: Bell,
}

/// One waiter. It is registered until it is dropped, or its owner's next request takes over.
#[derive(Debug)]
pub(super) struct Waiter {
    waiters: Arc<Waiters>,
    owner: OwnerId,
    woken: Arc<Notify>,
}

impl Waiters {
    pub(super) fn new(sockets: Arc<Sockets>, own_proof: Option<&Proof>) -> Self {
        let peer = PeerId::from_bytes(*OwnerId::random().as_bytes());
        let this_peer = Peer { peer, proof: own_proof.map(write_proof) };
        Self { this_peer, sockets, peer, state: Mutex::default() }
    }

    pub(super) fn this_peer(&self) -> Peer {
        self.this_peer.clone()
    }

    /// Registers `owner` before it joins the queue, so that no wake-up is missed.
    pub(super) fn enter(
        self: &Arc<Self>,
        owner: OwnerId,
        worker: &Worker,
    ) -> Result<Waiter, LocalError> {
        let woken = Arc::new(Notify::new());
        let mut state = self.state.lock();
        if state.listener.is_none() {
            state.listener = Some(self.start_listening(worker)?);
        }
        state.waiting.insert(owner, Arc::clone(&woken));
        let first = state.waiting.len() == 1;
        drop(state);
        if first {
            self.wake_listener();
        }
        Ok(Waiter { waiters: Arc::clone(self), owner, woken })
    }

    pub(super) fn has(&self, owner: OwnerId) -> bool {
        self.state.lock().waiting.contains_key(&owner)
    }

    fn start_listening(self: &Arc<Self>, worker: &Worker) -> Result<ListenerHandle, LocalError> {
        let folder = &self.sockets.folder;
        let (inbox, bell) = self.sockets.bind(self.peer)?;
        let listener = Listener { waiters: Arc::clone(self), inbox, worker: worker.downgrade() };
        let thread = Thread::spawn("cerrojo-wake", move || listener.run())
            .map_err(LocalError::io("start a thread for", folder))?;
        Ok(ListenerHandle { thread, bell })
    }

    /// Watches for the end of a holder's processes.
    pub(super) fn watch(&self, proof: &Proof, machine: &Machine) {
        if !proof.can_be_seen_from(machine) {
            return;
        }
        // The holder has ended since the tables were read.
        if proof.all_gone(machine) {
            self.wake_all();
        } else if self.watch_each(&proof.processes) {
            self.wake_listener();
        }
    }

    /// True: there is one more to watch.
    fn watch_each(&self, processes: &[Process]) -> bool {
        let mut state = self.state.lock();
        let before = state.watched.len();
        for process in processes {
            if state.watched.len() >= WATCHED_MAX || state.watched.contains_key(process) {
                continue;
            }
            if let Liveness::Alive(watch) = process.liveness() {
                state.watched.insert(*process, Arc::new(watch));
            }
        }
        state.watched.len() > before
    }

    fn wake(&self, owner: &OwnerId) {
        if let Some(woken) = self.state.lock().waiting.get(owner) {
            woken.notify_one();
        }
    }

    fn wake_all(&self) {
        self.state.lock().waiting.values().for_each(|woken| woken.notify_one());
    }

    fn wake_listener(&self) {
        if let Some(listener) = &self.state.lock().listener {
            listener.bell.ring();
        }
    }

    /// Ends the thread, and waits for that; the store is being closed.
    pub(super) fn end(&self) {
        let mut state = self.state.lock();
        state.ended = true;
        let listener = state.listener.take();
        drop(state);
        if let Some(mut listener) = listener {
            listener.bell.ring();
            listener.thread.join_on_drop();
        }
    }
}

impl Waiter {
    pub(super) async fn woken(&self) {
        self.woken.notified().await;
    }
}

impl Drop for Waiter {
    fn drop(&mut self) {
        let mut state = self.waiters.state.lock();
        if state.waiting.get(&self.owner).is_some_and(|latest| Arc::ptr_eq(latest, &self.woken)) {
            state.waiting.remove(&self.owner);
        }
        if state.waiting.is_empty() {
            state.watched.clear();
        }
    }
}

/// The thread that listens on the socket.
struct Listener {
    waiters: Arc<Waiters>,
    inbox: Inbox,
    worker: super::worker::WeakWorker,
}

impl Listener {
    fn run(mut self) {
        // None while nobody waits.
        let mut next_tick = None;
        loop {
            self.wait(next_tick);
            self.read();
            let state = self.waiters.state.lock();
            let (ended, idle) = (state.ended, state.waiting.is_empty());
            drop(state);
            if ended {
                return self.waiters.sockets.remove(self.waiters.peer);
            }
            let now = Instant::now();
            next_tick = match next_tick {
                _ if idle => None,
                Some(tick) if now < tick => Some(tick),
                due => {
                    self.keep_socket();
                    if due.is_some() {
                        self.tick();
                    }
                    Some(now + TICK)
                }
            };
        }
    }

    /// Blocks until a message comes, the bell rings, a watched process ends, or the tick is due.
    fn wait(&self, next_tick: Option<Instant>) {
        // A copy, so that no lock is held while blocking.
        let watched = self.waiters.state.lock().watched.clone();
        let (processes, watches): (Vec<Process>, Vec<&Watch>) =
            watched.iter().map(|(process, watch)| (process, watch.as_ref())).unzip();
        let ended = self.inbox.wait(&watches, next_tick.map(Instant::remaining));
        let ended: Vec<_> = ended.into_iter().filter_map(|at| processes.get(at).copied()).collect();
        if !ended.is_empty() {
            self.waiters.state.lock().watched.retain(|process, _| !ended.contains(process));
            self.waiters.wake_all();
        }
    }

    fn read(&self) {
        let mut message = [0; 16 * OWNERS_MAX];
        while let Some(length) = self.inbox.receive(&mut message) {
            for owner in message.get(..length).unwrap_or_default().as_chunks::<16>().0 {
                self.waiters.wake(&OwnerId::from_bytes(*owner));
            }
        }
    }

    fn keep_socket(&mut self) {
        if let Err(error) = self.waiters.sockets.keep(self.waiters.peer, &mut self.inbox) {
            tell!(debug, %error, "no wake-ups arrive; the ticks replace them");
        }
    }

    /// Records a heartbeat, and reads the tables for missed wake-ups.
    fn tick(&self) {
        let (this_peer, waiters) = (self.waiters.this_peer(), Arc::downgrade(&self.waiters));
        self.worker.send(move |tables: &mut Tables| {
            let waiting = tables.tick(&this_peer)?;
            let machine = tables.machine().clone();
            Ok(move || {
                if let Some(waiters) = waiters.upgrade() {
                    waiters.apply_tick(&waiting, &machine);
                }
            })
        });
    }
}

impl Waiters {
    /// Wakes the waiters that are next, and those that the tables have lost, which then queue again. Watches the holders.
    fn apply_tick(&self, waiting: &Waiting, machine: &Machine) {
        waiting.next.iter().for_each(|owner| self.wake(owner));
        for (owner, woken) in &self.state.lock().waiting {
            if !waiting.owners.contains(owner) {
                woken.notify_one();
            }
        }
        for proof in &waiting.proofs {
            self.watch(proof, machine);
        }
    }
}
