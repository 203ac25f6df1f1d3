//! Proof that a process has ended, and the boot and namespaces within which such a proof holds. Without proof a process counts as
//! alive.
//!
//! A lease lists the processes that hold it. A guard binds the lease to its process, `resume` adds a process, and `detach` takes
//! one off. `cerrojo run` binds it to its runner, its guardian and the command's process group. The lease ends early only if all
//! of them are certainly dead, and no renewal brings it back.

use std::{
    fs,
    os::{fd::OwnedFd, unix::fs::MetadataExt},
    path::Path,
};

use rustix::{
    event::{PollFd, PollFlags, Timespec, poll},
    io::Errno,
    process::{Pid, PidfdFlags, pidfd_open, test_kill_process_group},
};
use serde::{Deserialize, Serialize};

use super::error::LocalError;
use crate::spi::BoundTo;

/// No pid namespace has this number, so nobody can prove that the processes of such a proof are gone.
const UNSEEN: u64 = 0;

/// How many holders of one lease are listed. With more, only its TTL or a release ends the lease.
const HOLDERS_MAX: usize = 64;

/// The processes and groups that must all be gone before a lease is passed on early.
///
/// A process stands here once for each of its guards of the lease. A lease without a holder has no proof.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Proof {
    /// The namespace of the ids below.
    pid_namespace: u64,
    pub(super) processes: Vec<Process>,
    groups: Vec<i32>,
}

/// One process: its id may be given to another one later, its start time tells them apart.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) struct Process {
    pid: i32,
    /// In clock ticks since boot, from `/proc/PID/stat`.
    start: u64,
}

/// The state of a process.
#[derive(Debug)]
pub(super) enum Liveness {
    Gone,
    /// The descriptor becomes readable when it ends.
    Alive(OwnedFd),
    /// No way to tell: counts as alive.
    Unknown,
}

impl Proof {
    pub(super) fn first_pid(&self) -> Option<u32> {
        self.processes.first()?.pid.try_into().ok()
    }

    /// `None`: the request is bound to nothing, or one of its processes cannot be found.
    pub(super) fn of(bound_to: &BoundTo, machine: &Machine) -> Option<Self> {
        let (pids, groups) = match bound_to {
            BoundTo::ThisProcess => (vec![std::process::id()], vec![]),
            BoundTo::All { processes, groups } => (processes.clone(), groups.clone()),
            BoundTo::Nothing => return None,
        };
        let processes: Vec<_> = pids.into_iter().map(Process::find).collect::<Option<_>>()?;
        let groups: Vec<_> =
            groups.into_iter().map(|id| i32::try_from(id).ok()).collect::<Option<_>>()?;
        let empty = processes.is_empty() && groups.is_empty();
        (!empty).then_some(Self { pid_namespace: machine.pid_namespace, processes, groups })
    }

    /// A proof that lists this process, but by which its end frees nothing.
    pub(super) fn unseen() -> Self {
        let own = Process::find(std::process::id()).unwrap_or(Process::UNKNOWN);
        Self { pid_namespace: UNSEEN, processes: vec![own], groups: Vec::new() }
    }

    /// Adds a holder, and removes those that are gone.
    pub(super) fn with(mut self, holder: Self, machine: &Machine) -> Self {
        if self.can_be_seen_from(machine) && holder.can_be_seen_from(machine) {
            self.processes.retain(|process| !process.is_gone());
        } else {
            self.pid_namespace = UNSEEN;
        }
        if self.processes.len() >= HOLDERS_MAX {
            (self.pid_namespace, self.processes) = (UNSEEN, vec![Process::MANY]);
        }
        self.processes.extend(holder.processes);
        self
    }

    /// Removes one guard of this holder. `None`: no living holder is left.
    ///
    /// A detached lease lasts for its TTL, so the end of the holders that are left frees nothing.
    pub(super) fn without(mut self, holder: &Self, machine: &Machine) -> Option<Self> {
        let own = self.processes.iter().position(|process| holder.processes.contains(process));
        let Some(own) = own else { return Some(self) };
        self.processes.remove(own);
        let is_empty = self.processes.is_empty() && self.groups.is_empty();
        (!is_empty && !self.all_gone(machine)).then_some(Self { pid_namespace: UNSEEN, ..self })
    }

    /// Whether all listed processes and groups have certainly ended.
    pub(super) fn all_gone(&self, machine: &Machine) -> bool {
        self.can_be_seen_from(machine)
            && self.processes.iter().all(Process::is_gone)
            && self.groups.iter().all(|group| group_is_gone(*group))
    }

    /// Whether the ids mean the same here as where they were written down.
    pub(super) fn can_be_seen_from(&self, machine: &Machine) -> bool {
        self.pid_namespace == machine.pid_namespace
    }
}

impl Process {
    /// Stands for a process that cannot find itself in `/proc`.
    const UNKNOWN: Self = Self { pid: 0, start: 0 };
    /// Stands for holders that are no longer listed. No process is equal to it.
    const MANY: Self = Self { pid: 0, start: 1 };

    fn find(pid: u32) -> Option<Self> {
        let pid = i32::try_from(pid).ok()?;
        Some(Self { pid, start: start_of(pid)? })
    }

    fn is_gone(&self) -> bool {
        matches!(self.liveness(), Liveness::Gone)
    }

    /// Opens a pidfd first and reads the start time after: the descriptor pins the id.
    pub(super) fn liveness(&self) -> Liveness {
        let Some(pid) = Pid::from_raw(self.pid) else {
            return Liveness::Unknown;
        };
        // Without flags: kernels before 5.10 know none.
        let pidfd = match pidfd_open(pid, PidfdFlags::empty()) {
            Ok(pidfd) => pidfd,
            Err(Errno::SRCH) => return Liveness::Gone,
            Err(_) => return Liveness::Unknown,
        };
        let another = start_of(self.pid).is_some_and(|start| start != self.start);
        if another || has_ended(&pidfd) { Liveness::Gone } else { Liveness::Alive(pidfd) }
    }
}

/// A pidfd is readable once its process has ended, also while it is a zombie.
fn has_ended(pidfd: &OwnedFd) -> bool {
    let mut fds = [PollFd::new(pidfd, PollFlags::IN)];
    matches!(poll(&mut fds, Some(&Timespec::default())), Ok(1..))
}

fn group_is_gone(group: i32) -> bool {
    let id = Pid::from_raw(group);
    id.is_some_and(|id| test_kill_process_group(id) == Err(Errno::SRCH))
}

/// The start time: the 22nd field, counted after the program's name, which may hold anything but ends with `)`.
fn start_of(pid: i32) -> Option<u64> {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    let (_, after_name) = stat.rsplit_once(')')?;
    after_name.split_ascii_whitespace().nth(19)?.parse().ok()
}

/// Two processes can compare clocks and process ids only if these are equal.
#[derive(Clone, Debug)]
pub(super) struct Machine {
    /// Changes with each boot, and may differ between containers. `None` if /proc shows only processes: then each opening of the
    /// store counts as a new boot.
    pub(super) boot_id: Option<String>,
    /// `CLOCK_BOOTTIME` has an offset for each time namespace.
    pub(super) time_namespace: u64,
    /// Process ids mean something only within it.
    pub(super) pid_namespace: u64,
}

impl Machine {
    pub(super) fn this() -> Result<Self, LocalError> {
        let boot_id = fs::read_to_string("/proc/sys/kernel/random/boot_id").ok();
        Ok(Self {
            boot_id: boot_id.map(|id| id.trim().to_owned()),
            // A kernel without time namespaces has no such file.
            time_namespace: inode("/proc/self/ns/time").unwrap_or(0),
            pid_namespace: inode("/proc/self/ns/pid")?,
        })
    }
}

fn inode(path: &str) -> Result<u64, LocalError> {
    let metadata = fs::metadata(Path::new(path));
    metadata
        .map(|metadata| metadata.ino())
        .map_err(LocalError::io("read the metadata of", Path::new(path)))
}

#[cfg(test)]
mod tests {
    use std::process::{Child, Command, Stdio};

    use super::*;

    fn child() -> Child {
        Command::new("cat").stdin(Stdio::piped()).stdout(Stdio::null()).spawn().unwrap()
    }

    fn proof(processes: Vec<u32>, groups: Vec<u32>) -> Proof {
        Proof::of(&BoundTo::All { processes, groups }, &Machine::this().unwrap()).unwrap()
    }

    #[test]
    fn this_process_is_alive() {
        let machine = Machine::this().unwrap();
        assert!(!Proof::of(&BoundTo::ThisProcess, &machine).unwrap().all_gone(&machine));
        assert!(Proof::of(&BoundTo::Nothing, &machine).is_none());
    }

    #[test]
    fn holders_come_and_go_and_the_last_one_leaves_no_proof() {
        let (machine, mut child) = (Machine::this().unwrap(), child());
        let (own, other) =
            (proof(vec![std::process::id()], vec![]), proof(vec![child.id()], vec![]));
        let both = own.clone().with(other.clone(), &machine);
        let detached = both.clone().without(&own, &machine).unwrap();
        assert!(own.clone().with(own.clone(), &machine).without(&own, &machine).is_some());
        assert_eq!(Proof::unseen().without(&own, &machine), None);
        child.kill().unwrap();
        child.wait().unwrap();
        assert!(!both.all_gone(&machine) && !detached.all_gone(&machine));
        assert_eq!(both.without(&own, &machine), None, "a dead holder ends no detached lease");
        assert!(
            !Proof::unseen()
                .with(other, &machine)
                .without(&own, &machine)
                .unwrap()
                .all_gone(&machine)
        );
    }

    #[test]
    fn too_many_holders_leave_a_short_proof_that_never_ends() {
        let (machine, own) = (Machine::this().unwrap(), proof(vec![std::process::id()], vec![]));
        let many = (0..200).fold(own.clone(), |all, _| all.with(own.clone(), &machine));
        assert!(many.processes.len() <= HOLDERS_MAX);
        let left = (0..201).try_fold(many, |all, _| all.without(&own, &machine));
        assert!(!left.unwrap().all_gone(&machine));
    }

    #[test]
    fn a_zombie_and_a_reaped_process_are_gone() {
        let machine = Machine::this().unwrap();
        let mut child = child();
        let proof = proof(vec![child.id()], vec![]);
        assert!(!proof.all_gone(&machine));
        let Liveness::Alive(pidfd) = proof.processes[0].liveness() else {
            panic!("a pidfd is expected")
        };
        child.kill().unwrap();
        poll(&mut [PollFd::new(&pidfd, PollFlags::IN)], None).unwrap();
        assert!(proof.all_gone(&machine), "a zombie is gone");
        child.wait().unwrap();
        assert!(proof.all_gone(&machine), "reaped is gone");
    }

    #[test]
    fn another_process_of_the_same_id_is_not_the_holder() {
        let machine = Machine::this().unwrap();
        let mut proof = proof(vec![std::process::id()], vec![]);
        proof.processes[0].start -= 1;
        assert!(proof.all_gone(&machine));
    }

    #[test]
    fn ids_of_another_namespace_prove_nothing() {
        let mut machine = Machine::this().unwrap();
        let mut child = child();
        let proof = proof(vec![child.id()], vec![]);
        child.kill().unwrap();
        child.wait().unwrap();
        machine.pid_namespace += 1;
        assert!(!proof.all_gone(&machine));
    }

    #[test]
    fn a_group_lives_as_long_as_one_of_it() {
        use std::os::unix::process::CommandExt;
        let machine = Machine::this().unwrap();
        let mut child = Command::new("cat").stdin(Stdio::piped()).process_group(0).spawn().unwrap();
        let proof = proof(vec![], vec![child.id()]);
        assert!(!proof.all_gone(&machine));
        child.kill().unwrap();
        child.wait().unwrap();
        assert!(proof.all_gone(&machine));
    }
}
