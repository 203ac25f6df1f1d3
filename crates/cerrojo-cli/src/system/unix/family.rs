//! The command and its descendants: a process group, and the processes that have left it.

use std::{
    cell::RefCell,
    ffi::{CStr, OsString},
    io::{self, Read},
    os::{
        fd::AsFd,
        unix::{net::UnixStream, process::CommandExt},
    },
    process::Command,
};

use cerrojo::{BoundTo, Instant};
use nix::{
    sys::signal::{SigSet, Signal as NixSignal},
    unistd::{ForkResult, fork},
};
use rustix::{
    io::Errno,
    process::{self, Pid, Signal, WaitId, WaitIdOptions, WaitOptions, WaitStatus},
};

use super::{
    channel::{Channel, End, inherit, spawn_with},
    extras::{self, Alarm, Descendants},
    kernel,
    signals::Children,
};
use crate::system::{Change, Role, Status};

/// Gives the guardian a short name that differs from the program's, where the system allows that.
pub(crate) fn become_guardian(name: &CStr) -> io::Result<()> {
    extras::set_name(name)
}

/// The guardian's hold on the launcher, and later on the command and its descendants.
#[derive(Debug)]
pub(crate) struct Family {
    /// The launcher, and then the command: the leader of its group, which has the same id.
    leader: Pid,
    has_leader_ended: bool,
    has_children: bool,
    descendants: Descendants,
    /// Gets a byte for each SIGCHLD.
    child_signals: UnixStream,
    handler: signal_hook::SigId,
    alarm: Alarm,
}

impl Family {
    /// Starts the launcher with `ends`, and returns the guardian's `own` ones. From then on no signal but KILL and STOP affects this
    /// process: only the runner controls it.
    ///
    /// The launcher is a fork, because loading this program once more would add a quarter to a short run.
    pub(crate) fn start(
        ((_, main), words): (Role, &[OsString]),
        ends: [End; 2],
        own: [End; 2],
    ) -> io::Result<(Self, [End; 2])> {
        let mut descendants = Descendants::new()?;
        // The command inherits the runner's signal mask, so ours is changed later.
        #[allow(unsafe_code, reason = "no safe crate can know how many threads there are")]
        // SAFETY: the guardian starts no thread before its launcher. A preloaded library may have, so the child runs none of its exit
        // handlers, and of its own calls only `malloc` takes a lock, which `fork` looks after.
        let ForkResult::Parent { child } = (unsafe { fork() })? else {
            drop(own);
            if inherit(ends).and_then(|()| extras::set_name(c"lock-launcher")).is_ok() {
                let _failure = main(words);
            }
            signal_hook::low_level::exit(1)
        };
        drop(ends);
        let leader = Pid::from_raw(child.as_raw()).ok_or(Errno::SRCH)?;
        match process::setpgid(Some(leader), Some(leader)) {
            // It has ended already, as it does when the runner is gone.
            Ok(()) | Err(Errno::SRCH) => {}
            Err(error) => return Err(error.into()),
        }
        // The command may leave its group.
        descendants.note(leader);
        let mut blocked = SigSet::all();
        blocked.remove(NixSignal::SIGCHLD);
        blocked.thread_set_mask()?;
        let (child_signals, handlers_end) = UnixStream::pair()?;
        child_signals.set_nonblocking(true)?;
        let handler = signal_hook::low_level::pipe::register(Signal::CHILD.as_raw(), handlers_end)?;
        let alarm = Alarm::new()?;
        let family = Self {
            leader,
            has_leader_ended: false,
            has_children: true,
            descendants,
            child_signals,
            handler,
            alarm,
        };
        Ok((family, own))
    }

    /// The process id of the launcher.
    pub(crate) fn leader(&self) -> u32 {
        self.leader.as_raw_pid().unsigned_abs()
    }

    /// What has happened to the leader since the last call, one change at a time. It also reaps all other children.
    pub(crate) fn next_change(&mut self) -> Option<Change> {
        while matches!(self.child_signals.read(&mut [0; 64]), Ok(1..)) {}
        self.has_children = loop {
            match process::wait(WaitOptions::NOHANG | WaitOptions::UNTRACED) {
                Ok(Some((pid, status))) if pid == self.leader && !self.has_leader_ended => {
                    self.has_leader_ended = !status.stopped();
                    return Some(change_of(status));
                }
                Ok(Some(_)) | Err(Errno::INTR) => {}
                Ok(None) => break true,
                Err(_) => break false,
            }
        };
        None
    }

    /// Whether a process is left after the leader's end. Call this after all changes were taken.
    pub(crate) fn has_members(&mut self) -> bool {
        self.descendants.are_left(self.leader, self.has_children)
    }

    /// Blocks until the runner has sent a message, a process has changed, or the instant has come. It may return sooner.
    /// `is_running`: the launcher may have become the command, and that is not gone.
    pub(crate) fn wait(
        &mut self,
        runner: Option<&Channel>,
        due: Option<Instant>,
        is_running: bool,
    ) -> io::Result<()> {
        let look =
            is_running.then(|| self.descendants.keep_track(self.leader, self.has_leader_ended));
        let due = due.into_iter().chain(look.flatten()).min();
        let readable: Vec<_> =
            runner.map(AsFd::as_fd).into_iter().chain([self.child_signals.as_fd()]).collect();
        match self.alarm.wait(&readable, due) {
            Ok(()) | Err(Errno::INTR) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }

    /// Asks all processes to end.
    pub(crate) fn terminate(&mut self) {
        self.signal_all(Signal::TERM);
        // A stopped process could not handle TERM.
        self.signal_all(Signal::CONT);
    }

    pub(crate) fn kill(&mut self) {
        self.signal_all(Signal::KILL);
    }

    /// Signals the command's groups, and the descendants outside them.
    fn signal_all(&mut self, signal: Signal) {
        let mut members = self.descendants.find(self.leader);
        let mut groups = self.descendants.groups(self.leader);
        // The id of an empty group may be reused.
        if !self.has_leader_ended || members.iter().any(|one| one.group == Some(self.leader)) {
            groups.insert(self.leader);
        }
        for group in groups {
            let _ = process::kill_process_group(group, signal);
            members.retain(|member| member.group != Some(group));
        }
        members.iter().for_each(|member| member.signal(signal));
    }

    /// Passes a signal on to the command's group. The leader's id cannot be reused before the leader is reaped.
    pub(crate) fn forward(&mut self, signal: Signal) {
        if !self.has_leader_ended {
            // The signal may leave orphans.
            self.descendants.note(self.leader);
            let _ = process::kill_process_group(self.leader, signal);
        }
    }
}

/// The guardian goes on to close all descriptors, and the handler must not write to a later one of the same number.
impl Drop for Family {
    fn drop(&mut self) {
        signal_hook::low_level::unregister(self.handler);
    }
}

fn change_of(status: WaitStatus) -> Change {
    match (status.stopping_signal(), status.terminating_signal()) {
        (Some(signal), _) => Change::Stopped(signal),
        (None, Some(signal)) => Change::Ended(Status::Signal(signal)),
        (None, None) => Change::Ended(Status::Code(status.exit_status().unwrap_or(u8::MAX.into()))),
    }
}

/// The runner's hold on its guardian, and on the command if the guardian dies.
#[derive(Debug)]
pub(crate) struct GuardianProcess {
    pid: Pid,
    start: u64,
    descendants: RefCell<Descendants>,
}

impl GuardianProcess {
    /// SIGCHLD must be caught by now, or the guardian could inherit it as ignored.
    pub(crate) fn start(mut guardian: Command, ends: [End; 2]) -> io::Result<Self> {
        let descendants = Descendants::new()?.into();
        // The guardian gets its own group, so that no keyboard signal reaches it.
        guardian.process_group(0);
        let pid = Pid::from_child(&spawn_with(guardian, ends)?);
        let start = kernel::find(pid).and_then(|guardian| guardian.start).unwrap_or(u64::MAX);
        Ok(Self { pid, start, descendants })
    }

    /// Takes hold of the launcher that the guardian has started. Its group is enough for that.
    pub(crate) fn adopt(&self, _leader: u32) -> io::Result<()> {
        Ok(())
    }

    /// The processes that must be gone before the lock may pass on early.
    pub(crate) fn bound_to(&self, leader: u32) -> BoundTo {
        let processes = vec![std::process::id(), self.pid.as_raw_pid().unsigned_abs()];
        BoundTo::All { processes, groups: vec![leader] }
    }

    /// Continues a stopped guardian. An exit is not reaped here, so the pid cannot be reused.
    pub(crate) fn wake(&self) {
        let stops = WaitIdOptions::STOPPED | WaitIdOptions::NOHANG;
        if let Ok(Some(_)) = process::waitid(WaitId::Pid(self.pid), stops) {
            let _ = process::kill_process(self.pid, Signal::CONT);
        }
    }

    /// Ready when the guardian has ended and is reaped. Cancel safe.
    pub(crate) async fn gone(&self, children: &mut Children) {
        while matches!(process::waitpid(Some(self.pid), WaitOptions::NOHANG), Ok(None)) {
            self.wake();
            children.changed().await;
        }
    }

    pub(crate) fn kill(&self) {
        let _ = process::kill_process(self.pid, Signal::KILL);
    }

    /// Kills the command and its descendants, after the guardian was killed. True: some may still be there.
    pub(crate) fn kill_orphans(&self, leader: u32) -> bool {
        let kill = |leader| self.descendants.borrow_mut().kill_orphans(leader, self.start);
        pid_of(leader).is_some_and(kill)
    }
}

pub(super) fn pid_of(id: u32) -> Option<Pid> {
    Pid::from_raw(id.try_into().ok()?)
}
