//! The functions of `linux.rs` in plain POSIX, for macOS. Where Linux tells of an event, this looks again and again.
#![allow(unsafe_code, reason = "calls of the C library that no safe crate of ours has")]

use std::{
    collections::HashSet, env, ffi::CStr, io, mem::MaybeUninit, os::fd::BorrowedFd, path::PathBuf,
    ptr, thread, time::Duration,
};

use cerrojo::Instant;
use nix::{
    libc,
    sys::signal::{SigSet, Signal as NixSignal},
};
use rustix::{
    event::{PollFd, PollFlags, Timespec, poll},
    io::Errno,
    process::{self, Pid, Resource, Rlimit, Signal},
    termios::tcgetpgrp,
};

use super::{kernel, process::ProcessInfo, tree};

pub(super) const DESCRIPTORS: &str = "/dev/fd";

/// How often a running command's descendants are noted.
const TRACK_INTERVAL: Duration = Duration::from_secs(1);
/// How often processes are looked at while their end is awaited.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// How often the clock is read while an instant is awaited. The time limit of `poll` stands still while the machine sleeps.
const CLOCK_INTERVAL: Duration = Duration::from_millis(100);

pub(super) fn this_program() -> io::Result<PathBuf> {
    env::current_exe()
}

pub(super) fn set_name(_: &CStr) -> io::Result<()> {
    Ok(())
}

pub(super) fn forbid_core_dump() -> io::Result<()> {
    Ok(process::setrlimit(Resource::Core, Rlimit { current: Some(0), maximum: Some(0) })?)
}

/// POSIX has no such signal.
pub(super) fn die_with_parent() -> io::Result<()> {
    Ok(())
}

pub(super) fn ignored() -> impl Fn(Signal) -> bool {
    |signal| {
        let mut action = MaybeUninit::<libc::sigaction>::zeroed();
        // SAFETY: without a new action the call only writes the present one. Zeros are a valid action too.
        unsafe {
            libc::sigaction(signal.as_raw(), ptr::null(), action.as_mut_ptr());
            action.assume_init().sa_sigaction == libc::SIG_IGN
        }
    }
}

/// Nothing tells who has sent a signal. So a key's signal counts as typed if our group has the terminal.
pub(super) fn take_typed_signals() -> io::Result<Vec<NixSignal>> {
    let mut pending = *SigSet::empty().as_ref();
    // SAFETY: the call writes one set, and the set was valid before.
    let pending = unsafe {
        libc::sigpending(&raw mut pending);
        SigSet::from_sigset_t_unchecked(pending)
    };
    let taken: Vec<_> =
        pending.iter().map(|signal| SigSet::from(signal).wait()).collect::<Result<_, _>>()?;
    let has_terminal = tcgetpgrp(io::stdin()) == Ok(process::getpid());
    let keys = [NixSignal::SIGINT, NixSignal::SIGQUIT, NixSignal::SIGTSTP];
    Ok(taken.into_iter().filter(|signal| has_terminal && keys.contains(signal)).collect())
}

/// An orphan becomes a child of the first process. So these are the members of the command's group, what an earlier look has found,
/// and the descendants of both. One that is in no known group and loses its parent between two looks gets away.
#[derive(Debug)]
pub(super) struct Descendants {
    known: Vec<ProcessInfo>,
    /// The leaders of further groups that descendants have made, as `timeout` does. A leader may have ended.
    leaders: Vec<ProcessInfo>,
    /// The id of a group that has ended may be reused.
    has_group_ended: bool,
    /// A child that is forked during our STOP can inherit that, and miss the CONT after it. So CONT is repeated.
    has_stopped_groups: bool,
    looked_at: Instant,
}

impl Descendants {
    pub(super) fn new() -> io::Result<Self> {
        Ok(Self {
            known: Vec::new(),
            leaders: Vec::new(),
            has_group_ended: false,
            has_stopped_groups: false,
            looked_at: Instant::now(),
        })
    }

    pub(super) fn find(&mut self, leader: Pid) -> Vec<ProcessInfo> {
        let has_ended = |group| process::test_kill_process_group(group) == Err(Errno::SRCH);
        self.has_group_ended |= has_ended(leader);
        // While a group lasts, no other process gets its id.
        self.leaders.retain(|old| {
            !has_ended(old.pid) && kernel::find(old.pid).is_none_or(|now| is_still(old, &now))
        });
        let groups = self.groups(leader);
        let is_ours = |group| groups.contains(&group);
        let mut found = tree::below(|process| {
            process.group.is_some_and(is_ours)
                || self.known.iter().any(|known| is_still(known, process))
        });
        let is_new = |one: &&ProcessInfo| one.group == Some(one.pid) && !is_ours(one.pid);
        self.leaders.extend(found.iter().filter(is_new));
        found.retain(|process| !process.is_zombie);
        (self.known, self.looked_at) = (found.clone(), Instant::now());
        found
    }

    pub(super) fn note(&mut self, leader: Pid) {
        self.find(leader);
    }

    pub(super) fn keep_track(&mut self, leader: Pid, has_ended: bool) -> Option<Instant> {
        let interval = if has_ended { POLL_INTERVAL } else { TRACK_INTERVAL };
        if Instant::now() >= self.looked_at + interval {
            self.note(leader);
        }
        Some(self.looked_at + interval)
    }

    /// A look misses a process that is started during it by one that then ends. So groups that seem to have only zombies are
    /// stopped for a second look.
    pub(super) fn are_left(&mut self, leader: Pid, _has_children: bool) -> bool {
        let mut are_left = !self.find(leader).is_empty();
        if !are_left && self.signal_groups(leader, Signal::STOP) {
            self.has_stopped_groups = true;
            are_left = !self.find(leader).is_empty();
        }
        if self.has_stopped_groups {
            self.signal_groups(leader, Signal::CONT);
        }
        are_left
    }

    pub(super) fn kill_orphans(&mut self, leader: Pid, _guardian_start: u64) -> bool {
        let found = self.find(leader);
        self.signal_groups(leader, Signal::KILL);
        found.iter().for_each(|process| process.signal(Signal::KILL));
        self.are_left(leader, false)
    }

    pub(super) fn groups(&self, leader: Pid) -> HashSet<Pid> {
        let own = (!self.has_group_ended).then_some(leader);
        own.into_iter().chain(self.leaders.iter().map(|leader| leader.pid)).collect()
    }

    /// False: all have ended.
    fn signal_groups(&self, leader: Pid, signal: Signal) -> bool {
        let send = |group| process::kill_process_group(group, signal);
        self.groups(leader).into_iter().map(send).filter(|sent| *sent != Err(Errno::SRCH)).count()
            > 0
    }
}

/// Whether a process is the one of the last look. If its start time is hidden, its parent or its group must show that. Any daemon
/// has the first process as its parent, and leads a session.
fn is_still(old: &ProcessInfo, now: &ProcessInfo) -> bool {
    let has_both_times = old.start.is_some() && now.start.is_some();
    let has_its_parent = old.parent == now.parent && now.parent != Some(Pid::INIT);
    let has_its_group =
        (old.group, old.session) == (now.group, now.session) && now.session != Some(now.pid);
    old.may_be(now) && (has_both_times || has_its_parent || has_its_group)
}

#[derive(Debug)]
pub(super) struct Alarm;

impl Alarm {
    pub(super) fn new() -> io::Result<Self> {
        Ok(Self)
    }

    pub(super) fn wait(
        &self,
        readable: &[BorrowedFd<'_>],
        due: Option<Instant>,
    ) -> Result<(), Errno> {
        let limit =
            due.and_then(|due| Timespec::try_from(due.remaining().min(CLOCK_INTERVAL)).ok());
        let mut events: Vec<_> = readable.iter().map(|fd| PollFd::new(fd, PollFlags::IN)).collect();
        poll(&mut events, limit.as_ref()).map(drop)
    }
}

#[derive(Debug)]
pub(crate) struct Watch(ProcessInfo);

impl Watch {
    pub(crate) fn open(pid: i32) -> io::Result<Option<Self>> {
        let Some(pid) = Pid::from_raw(pid) else { return Ok(None) };
        match kernel::find(pid) {
            None if Self::is_in_use(pid) => Err(io::ErrorKind::PermissionDenied.into()),
            found => Ok(found.filter(|process| !process.is_zombie).map(Self)),
        }
    }

    pub(crate) fn wait(&self) {
        let (pid, is_same) =
            (self.0.pid, |process: ProcessInfo| process.may_be(&self.0) && !process.is_zombie);
        while kernel::find(pid).map_or_else(|| Self::is_in_use(pid), is_same) {
            thread::park_timeout(POLL_INTERVAL);
        }
    }

    /// The kernel may hide a process, but the null signal still finds it.
    fn is_in_use(pid: Pid) -> bool {
        process::test_kill_process(pid) != Err(Errno::SRCH)
    }
}

#[cfg(test)]
mod tests {
    use std::{
        os::unix::process::CommandExt,
        process::{Command, Stdio},
    };

    use rustix::process::{WaitId, WaitIdOptions};

    use super::*;

    #[test]
    fn a_process_stays_the_same_when_its_start_time_gets_hidden() {
        let us = kernel::find(process::getpid()).unwrap();
        let started = |start| ProcessInfo { start, ..us };
        assert!(us.may_be(&started(None)) && started(None).may_be(&us));
        assert!(!us.may_be(&started(us.start.map(|start| start + 1))));
        let job = ProcessInfo { parent: Some(us.pid), group: Some(us.pid), session: None, ..us };
        let daemon = ProcessInfo { parent: Some(Pid::INIT), session: Some(us.pid), ..job };
        let hidden = |process| ProcessInfo { start: None, ..process };
        assert!(is_still(&job, &hidden(ProcessInfo { parent: daemon.parent, ..job })));
        assert!(is_still(&job, &hidden(ProcessInfo { parent: job.parent, ..daemon })));
        assert!(!is_still(&job, &hidden(daemon)) && !is_still(&daemon, &hidden(daemon)));
    }

    #[test]
    fn a_group_that_has_got_the_id_of_a_descendants_is_left_alone() {
        let mut cat = Command::new("cat");
        let mut stranger = cat.stdin(Stdio::piped()).process_group(0).spawn().unwrap();
        let now = kernel::find(Pid::from_child(&stranger)).unwrap();
        let found_after = |start| {
            let leaders = vec![ProcessInfo { start, ..now }];
            let mut descendants =
                Descendants { leaders, has_group_ended: true, ..Descendants::new().unwrap() };
            descendants.find(now.pid).len()
        };
        assert_eq!([now.start, now.start.map(|start| start - 1)].map(found_after), [1, 0]);
        stranger.wait().unwrap();
    }

    #[test]
    fn a_process_that_has_missed_the_end_of_a_second_look_is_continued() {
        let mut cat = Command::new("cat").stdin(Stdio::piped()).process_group(0).spawn().unwrap();
        let pid = Pid::from_child(&cat);
        let change = |options| process::waitid(WaitId::Pid(pid), options).unwrap();
        process::kill_process(pid, Signal::STOP).unwrap();
        change(WaitIdOptions::STOPPED);
        let continues = |has_stopped_groups| {
            let mut descendants = Descendants { has_stopped_groups, ..Descendants::new().unwrap() };
            assert!(descendants.are_left(pid, false));
            change(WaitIdOptions::CONTINUED | WaitIdOptions::NOHANG).is_some()
        };
        assert_eq!([false, true].map(continues), [false, true]);
        cat.wait().unwrap();
    }
}
