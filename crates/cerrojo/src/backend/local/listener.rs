//! Wakes the waiters of this process, with one socket and one thread for all of them.
//!
//! A release sends the next waiter's owner id to the socket of its process. The thread also watches the holders'
//! processes by pidfd. Every [`TICK`] it records a heartbeat and reads the tables, so a lost wake-up costs no more than
//! that.

use std::{
    collections::HashMap,
    io,
    net::Shutdown,
    os::{fd::OwnedFd, unix::net::UnixDatagram},
    sync::{Arc, Weak},
    time::Duration,
};

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use tokio::sync::Notify;

use super::{
    error::LocalError,
    machine::Machine,
    process::{Liveness, Process, Proof},
    sockets::{OWNERS_MAX, PeerId, Sockets},
    tables::{Peer, Tables, WaiterState, write_proof},
    thread::Thread,
    worker::Worker,
};
use crate::{OwnerId, kit::mutex::Mutex, spi::BoundTo};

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
    /// The thread and its socket. The first waiter starts it.
    listener: Option<(Thread, Arc<UnixDatagram>)>,
    ended: bool,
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

    fn start_listening(
        self: &Arc<Self>,
        worker: &Worker,
    ) -> Result<(Thread, Arc<UnixDatagram>), LocalError> {
        let socket = Arc::new(self.sockets.bind(self.peer)?);
        let listener = Listener {
            waiters: Arc::downgrade(self),
            socket: Arc::clone(&socket),
            worker: worker.downgrade(),
        };
        let thread = Thread::spawn("cerrojo-wake", move || listener.run())
            .map_err(LocalError::io("start a thread for", &self.sockets.folder))?;
        Ok((thread, socket))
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

    /// Wakes the listener with an empty message.
    fn wake_listener(&self) {
        let sent = UnixDatagram::unbound().and_then(|socket| {
            socket.set_nonblocking(true)?;
            socket.send_to(&[], self.sockets.path(self.peer))
        });
        if let Err(error) = sent
            && error.kind() != io::ErrorKind::WouldBlock
        {
            tell!(debug, %error, "cannot wake the listener; it will notice at its next poll");
        }
    }

    /// Ends the thread, and waits for that; the store is being closed.
    pub(super) fn end(&self) {
        let mut state = self.state.lock();
        state.ended = true;
        let listener = state.listener.take();
        drop(state);
        if let Some((mut thread, socket)) = listener {
            // Unlike a message, this also wakes the thread if the socket's file has been deleted.
            if let Err(error) = socket.shutdown(Shutdown::Read) {
                tell!(debug, %error, "cannot end the listener");
            }
            self.sockets.remove(self.peer);
            thread.join_on_drop();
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
        state.waiting.remove(&self.owner);
        if state.waiting.is_empty() {
            state.watched.clear();
        }
    }
}

/// The thread that listens on the socket.
struct Listener {
    waiters: Weak<Waiters>,
    socket: Arc<UnixDatagram>,
    worker: super::worker::WeakWorker,
}

impl Listener {
    fn run(self) {
        let mut message = [0; 16 * OWNERS_MAX];
        if let Err(error) = self.socket.set_nonblocking(true) {
            tell!(warn, %error, "cannot listen for wake-ups; polling instead");
        }
        while let Some(waiters) = self.waiters.upgrade() {
            if waiters.state.lock().ended {
                return;
            }
            let ticked = self.wait(&waiters);
            self.read(&waiters, &mut message);
            if ticked {
                self.tick(&waiters);
            }
        }
    }

    /// Blocks until a message comes, a watched process ends, or a tick has passed. True: a tick.
    fn wait(&self, waiters: &Waiters) -> bool {
        let (idle, watched) = copies_of_watched(waiters);
        let mut fds = vec![PollFd::new(&self.socket, PollFlags::IN)];
        fds.extend(watched.iter().map(|(_, pidfd)| PollFd::new(pidfd, PollFlags::IN)));
        let tick = Timespec::try_from(TICK).unwrap_or_default();
        // An error of poll is a signal at most; the loop comes again.
        let ready = poll(&mut fds, (!idle).then_some(&tick)).unwrap_or(0);
        let ended: Vec<Process> = watched
            .iter()
            .zip(fds.iter().skip(1))
            .filter(|(_, fd)| !fd.revents().is_empty())
            .map(|((process, _), _)| *process)
            .collect();
        drop(fds);
        if ended.is_empty() {
            return ready == 0;
        }
        waiters.state.lock().watched.retain(|process, _| !ended.contains(process));
        waiters.wake_all();
        false
    }

    fn read(&self, waiters: &Waiters, message: &mut [u8]) {
        while let Ok(length) = self.socket.recv(message) {
            for owner in message.get(..length).unwrap_or_default().as_chunks::<16>().0 {
                waiters.wake(&OwnerId::from_bytes(*owner));
            }
        }
    }

    /// Records a heartbeat, and reads the tables for missed wake-ups.
    fn tick(&self, waiters: &Arc<Waiters>) {
        let (this_peer, waiters) = (waiters.this_peer(), Arc::downgrade(waiters));
        self.worker.send(move |tables: &mut Tables| {
            let looked = tables.tick(&this_peer)?;
            let machine = tables.machine().clone();
            Ok(move || {
                if let Some(waiters) = waiters.upgrade() {
                    waiters.apply_tick(&looked, &machine);
                }
            })
        });
    }
}

impl Waiters {
    /// Wakes the waiters whose lock is free, and those that the tables have lost, which then queue again.
    fn apply_tick(&self, looked: &[WaiterState], machine: &Machine) {
        let known: HashMap<OwnerId, &WaiterState> =
            looked.iter().map(|waiting| (waiting.owner, waiting)).collect();
        for (owner, woken) in &self.state.lock().waiting {
            if known.get(owner).is_none_or(|waiting| waiting.may_enter) {
                woken.notify_one();
            }
        }
        for proof in looked.iter().filter_map(|waiting| waiting.proof.as_ref()) {
            self.watch(proof, machine);
        }
    }
}

/// Whether nobody waits, and the watched processes' descriptors, copied so that no lock is held while blocking.
fn copies_of_watched(waiters: &Waiters) -> (bool, Vec<(Process, OwnedFd)>) {
    let state = waiters.state.lock();
    let copy = |(process, pidfd): (&Process, &OwnedFd)| Some((*process, pidfd.try_clone().ok()?));
    (state.waiting.is_empty(), state.watched.iter().filter_map(copy).collect())
}
