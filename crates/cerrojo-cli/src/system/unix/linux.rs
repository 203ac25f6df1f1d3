//! What only Linux has: orphans that can be adopted, a signal at the parent's death, and descriptors for signals, timers and
//! processes. `posix.rs` has the same functions without them.

use std::{
    collections::HashSet,
    ffi::CStr,
    fs, io, iter,
    os::fd::{BorrowedFd, OwnedFd},
    path::{Path, PathBuf},
};

use cerrojo::Instant;
use nix::{
    libc,
    sys::{
        signal::{SigSet, Signal as NixSignal},
        signalfd::{SfdFlags, SignalFd},
    },
};
use rustix::{
    event::{PollFd, PollFlags, poll},
    io::{Errno, retry_on_intr},
    process::{self, DumpableBehavior, Pid, PidfdFlags, Signal, WaitOptions},
    time::{
        Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec, timerfd_create,
        timerfd_settime,
    },
};

use super::{process::ProcessInfo, tree};

/// The folder that lists this process's descriptors.
pub(super) const DESCRIPTORS: &str = "/proc/self/fd";

const NEVER: Timespec = Timespec { tv_sec: 0, tv_nsec: 0 };
const NANOS_PER_SECOND: u64 = 1_000_000_000;

/// The path of the running program, even if its file has been replaced.
pub(super) fn this_program() -> io::Result<PathBuf> {
    let path = Some(Path::new("/proc/self/exe")).filter(|path| path.exists());
    let missing =
        || io::Error::other("/proc is not mounted here, and it is needed to find processes");
    path.map(Path::to_owned).ok_or_else(missing)
}

/// Sets the short name by which `pkill` finds this process.
pub(super) fn set_name(name: &CStr) -> io::Result<()> {
    Ok(rustix::thread::set_name(name)?)
}

pub(super) fn forbid_core_dump() -> io::Result<()> {
    Ok(process::set_dumpable_behavior(DumpableBehavior::NotDumpable)?)
}

/// Makes the kernel kill this process, and later the command, when the parent dies.
pub(super) fn die_with_parent() -> io::Result<()> {
    Ok(process::set_parent_process_death_signal(Some(Signal::KILL))?)
}

/// Tells whether a signal is ignored.
pub(super) fn ignored() -> impl Fn(Signal) -> bool {
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    let mask = mask.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok()).unwrap_or(0);
    move |signal| contains(mask, signal)
}

fn contains(mask: u64, signal: Signal) -> bool {
    let bit = signal.as_raw().checked_sub(1).and_then(|bit| u32::try_from(bit).ok());
    bit.and_then(|bit| mask.checked_shr(bit)).is_some_and(|rest| rest & 1 == 1)
}

/// Takes all signals that have arrived while they were blocked, and returns those from the keyboard.
pub(super) fn take_typed_signals() -> io::Result<Vec<NixSignal>> {
    let all = SignalFd::with_flags(&SigSet::all(), SfdFlags::SFD_NONBLOCK | SfdFlags::SFD_CLOEXEC)?;
    let pending: Vec<_> =
        iter::from_fn(|| all.read_signal().transpose()).collect::<Result<_, _>>()?;
    let typed = pending.iter().filter(|signal| signal.ssi_code == libc::SI_KERNEL);
    Ok(typed.filter_map(|signal| i32::try_from(signal.ssi_signo).ok()?.try_into().ok()).collect())
}

/// Finds the command's descendants. Their orphans become children of this process, so none can get away.
#[derive(Debug)]
pub(super) struct Descendants;

impl Descendants {
    /// Call this before the process starts a child.
    pub(super) fn new() -> io::Result<Self> {
        process::set_child_subreaper(Some(process::getpid()))?;
        Ok(Self)
    }

    /// In the guardian: the command's processes.
    pub(super) fn find(&mut self, _leader: Pid) -> Vec<ProcessInfo> {
        tree::below(|process| process.parent == Some(process::getpid()))
    }

    /// In the guardian: notes the command's processes, as far as that is needed to find them later.
    pub(super) fn note(&mut self, _leader: Pid) {}

    /// In the guardian: notes them if that is due. Returns when it is due next.
    pub(super) fn keep_track(&mut self, _leader: Pid, _has_ended: bool) -> Option<Instant> {
        None
    }

    /// In the guardian: whether any is left. No child means no descendant.
    pub(super) fn are_left(&mut self, _leader: Pid, has_children: bool) -> bool {
        has_children
    }

    /// In the guardian: the command's groups that are known to last, even if the last look has found no member.
    pub(super) fn groups(&self, _leader: Pid) -> HashSet<Pid> {
        HashSet::new()
    }

    /// In the runner: kills what a killed guardian has left. True: some may still be there.
    ///
    /// The command dies with the guardian, and its descendants become ours. Our other descendants are older than the
    /// guardian, or are in our own group.
    pub(super) fn kill_orphans(&mut self, leader: Pid, guardian_start: u64) -> bool {
        let (descendants, ours) = (self.find(leader), tree::our_group());
        let is_orphan =
            |member: &&ProcessInfo| member.start >= Some(guardian_start) && member.group != ours;
        let orphans: Vec<_> = descendants.iter().filter(is_orphan).collect();
        if orphans.iter().any(|orphan| orphan.group == Some(leader)) {
            let _ = process::kill_process_group(leader, Signal::KILL);
        }
        orphans.iter().for_each(|orphan| orphan.signal(Signal::KILL));
        for orphan in &orphans {
            // The others are reaped by their parents, or become ours.
            let _ = process::waitpid(Some(orphan.pid), WaitOptions::NOHANG);
        }
        // Any of them may have started a child since the look.
        !orphans.is_empty()
    }
}

/// Waits for descriptors and for an instant of the boot-time clock, also when the machine sleeps in between.
#[derive(Debug)]
pub(super) struct Alarm(OwnedFd);

impl Alarm {
    pub(super) fn new() -> io::Result<Self> {
        let flags = TimerfdFlags::CLOEXEC | TimerfdFlags::NONBLOCK;
        Ok(Self(timerfd_create(TimerfdClockId::Boottime, flags)?))
    }

    /// Blocks until a descriptor is readable or the instant has come. It may return sooner.
    pub(super) fn wait(
        &self,
        readable: &[BorrowedFd<'_>],
        due: Option<Instant>,
    ) -> Result<(), Errno> {
        let spec = Itimerspec { it_interval: NEVER, it_value: due.map_or(NEVER, on_the_clock) };
        timerfd_settime(&self.0, TimerfdTimerFlags::ABSTIME, &spec)?;
        let mut events: Vec<_> = readable.iter().map(|fd| PollFd::new(fd, PollFlags::IN)).collect();
        events.push(PollFd::new(&self.0, PollFlags::IN));
        poll(&mut events, None).map(drop)
    }
}

/// Never zero, which would disarm the timer.
fn on_the_clock(due: Instant) -> Timespec {
    let nanos = due.as_nanos().max(1);
    Timespec {
        tv_sec: i64::try_from(nanos / NANOS_PER_SECOND).unwrap_or(i64::MAX),
        tv_nsec: i64::try_from(nanos % NANOS_PER_SECOND).unwrap_or_default(),
    }
}

/// A running process of any user. It is not mistaken for a later one with the same id.
#[derive(Debug)]
pub(crate) struct Watch(OwnedFd);

impl Watch {
    /// `None`: the process is not running. A zombie counts as ended.
    pub(crate) fn open(pid: i32) -> io::Result<Option<Self>> {
        let Some(pid) = Pid::from_raw(pid) else { return Ok(None) };
        // Without flags: kernels before 5.10 know none.
        let watch = match process::pidfd_open(pid, PidfdFlags::empty()) {
            // The id of a thread gives INVAL or NOENT.
            Err(Errno::SRCH | Errno::INVAL | Errno::NOENT) => return Ok(None),
            opened => Self(opened?),
        };
        Ok((watch.poll(Some(&Timespec::default()))? == 0).then_some(watch))
    }

    /// Blocks until the process has ended.
    pub(crate) fn wait(&self) {
        let _ = self.poll(None);
    }

    fn poll(&self, limit: Option<&Timespec>) -> Result<usize, Errno> {
        retry_on_intr(|| poll(&mut [PollFd::new(&self.0, PollFlags::IN)], limit))
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn signal_n_is_bit_n_less_one() {
        assert!(contains(0b1, Signal::HUP));
        assert!(contains(0x4000, Signal::TERM));
        assert!(!contains(0x4000, Signal::INT));
        assert!(!contains(0, Signal::QUIT));
    }

    #[test]
    fn the_alarm_ends_a_wait_at_its_instant_and_at_once_if_that_has_passed() {
        let (alarm, due) = (Alarm::new().unwrap(), Instant::now() + Duration::from_millis(20));
        retry_on_intr(|| alarm.wait(&[], Some(due))).unwrap();
        assert!(Instant::now() >= due);
        retry_on_intr(|| alarm.wait(&[], Some(Instant::from_nanos(0)))).unwrap();
    }
}
