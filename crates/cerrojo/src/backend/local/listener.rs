//! Wakes the waiters of this process, with one socket and one thread for all of them.
//!
//! A release sends the next waiter's owner id to the socket of its process. The thread also watches the holders'
//! processes by pidfd. Every [`TICK`] it records a heartbeat and reads the tables, so a lost wake-up costs no more than
//! that.
//!
//! Another process deletes the socket's file if it takes this one for gone, and may be wrong about an idle one. So the
//! thread makes the socket anew, and its own process wakes it through a pair of sockets that has no file.

use std::{
    collections::HashMap,
    os::{fd::OwnedFd, unix::net::UnixDatagram},
    sync::Arc,
    time::Duration,
};

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use tokio::sync::Notify;

use super::{
    error::LocalError,
    process::{Liveness, Machine, Process, Proof},
    sockets::{OWNERS_MAX, PeerId, Sockets},
    tables::{Peer, Tables, Waiting, write_proof},
    thread::Thread,
    worker::Worker,
};
use crate::{Instant, OwnerId, runtime::mutex::Mutex, spi::BoundTo};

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
    watched: HashMap<Process, OwnedFd>,
    /// The first waiter starts it.
    listener: Option<ListenerHandle>,
    ended: bool,
}

#[derive(Debug)]
struct ListenerHandle {
    thread: Thread,
    bell: UnixDatagram,
}

impl ListenerHandle {
    /// Makes the thread look at the state.
    fn ring(&self) {
        // With a full buffer the thread wakes anyway.
        drop(self.bell.send(&[0]));
    }
}

/// One waiter. It is registered until it is dropped.
#[derive(Debug)]
pub(super) struct Waiter {
    waiters: Arc<Waiters>,
    owner: OwnerId,
    woken: Arc<Notify>,
}

impl Waiters {
    pub(super) fn new(sockets: Arc<Sockets>, machine: &Machine) -> Self {
        let peer = PeerId::from_bytes(*OwnerId::random().as_bytes());
        let proof = Proof::of(&BoundTo::ThisProcess, machine).as_ref().map(write_proof);
        let this_peer = Peer { peer, proof };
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
        let (bell, rung) = bell().map_err(LocalError::io("create a socket for", folder))?;
        let listener = Listener {
            waiters: Arc::clone(self),
            socket: self.sockets.bind(self.peer)?,
            rung,
            worker: worker.downgrade(),
        };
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
            if let Liveness::Alive(pidfd) = process.liveness() {
                state.watched.insert(*process, pidfd);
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
            listener.ring();
        }
    }

    /// Ends the thread, and waits for that; the store is being closed.
    pub(super) fn end(&self) {
        let mut state = self.state.lock();
        state.ended = true;
        let listener = state.listener.take();
        drop(state);
        if let Some(mut listener) = listener {
            listener.ring();
            listener.thread.join_on_drop();
        }
    }
}

/// Two connected sockets that do not block.
fn bell() -> std::io::Result<(UnixDatagram, UnixDatagram)> {
    let (bell, rung) = UnixDatagram::pair()?;
    bell.set_nonblocking(true)?;
    rung.set_nonblocking(true)?;
    Ok((bell, rung))
}

impl Waiter {
    pub(super) async fn woken(&self) {
        self.woken.notified().await;
    }
}

impl Drop for Waiter {
    fn drop(&mut self) {
        let mut state = self.waiters.state.lock();
        state.waiting.remove(&self.owner);
        if state.waiting.is_empty() {
            state.watched.clear();
        }
    }
}

/// The thread that listens on the socket.
struct Listener {
    waiters: Arc<Waiters>,
    socket: UnixDatagram,
    /// The other end of the bell.
    rung: UnixDatagram,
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
        let watched = copies_of_watched(&self.waiters);
        let mut fds: Vec<_> =
            watched.iter().map(|(_, pidfd)| PollFd::new(pidfd, PollFlags::IN)).collect();
        fds.extend([&self.socket, &self.rung].map(|socket| PollFd::new(socket, PollFlags::IN)));
        let limit = next_tick
            .map(|tick| Timespec::try_from(tick.since(Instant::now())).unwrap_or_default());
        // An error of poll is a signal at most; the loop comes again.
        if poll(&mut fds, limit.as_ref()).is_err() {
            return;
        }
        let ended: Vec<Process> = watched
            .iter()
            .zip(&fds)
            .filter(|(_, fd)| !fd.revents().is_empty())
            .map(|((process, _), _)| *process)
            .collect();
        if !ended.is_empty() {
            self.waiters.state.lock().watched.retain(|process, _| !ended.contains(process));
            self.waiters.wake_all();
        }
    }

    fn read(&self) {
        let mut message = [0; 16 * OWNERS_MAX];
        while let Ok(length) = self.socket.recv(&mut message) {
            for owner in message.get(..length).unwrap_or_default().as_chunks::<16>().0 {
                self.waiters.wake(&OwnerId::from_bytes(*owner));
            }
        }
        while self.rung.recv(&mut message).is_ok() {}
    }

    /// Makes the socket anew if its file is gone.
    fn keep_socket(&mut self) {
        let Waiters { sockets, peer, .. } = &*self.waiters;
        if sockets.has(*peer) {
            return;
        }
        match sockets.bind(*peer) {
            Ok(socket) => self.socket = socket,
            Err(error) => tell!(debug, %error, "no wake-ups arrive; the ticks replace them"),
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

/// The watched processes' descriptors, copied so that no lock is held while blocking.
fn copies_of_watched(waiters: &Waiters) -> Vec<(Process, OwnedFd)> {
    let state = waiters.state.lock();
    let copy = |(process, pidfd): (&Process, &OwnedFd)| Some((*process, pidfd.try_clone().ok()?));
    state.watched.iter().filter_map(copy).collect()
}
