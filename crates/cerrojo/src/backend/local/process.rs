//! Proof that a process has ended, and the boot and namespaces within which such a proof holds. Without proof a process counts as
//! alive.
//!
//! A lease lists the processes that hold it. A guard binds the lease to its process, `resume` adds a process, and `detach` takes
//! one off. `cerrojo run` binds it to its runner, its guardian and the command's process group. The lease ends early only if all
//! of them are certainly dead, and no renewal brings it back.

use std::path::Path;

use serde::{Deserialize, Serialize};

use super::error::LocalError;
use crate::{
    spi::BoundTo,
    system::{self, Liveness, Watch},
};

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
    /// In a unit of the system's own.
    start: u64,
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

    /// A proof that lists this process, but by which its end frees nothing. `own` is its usual proof, if it has one.
    pub(super) fn unseen(own: Option<Self>) -> Self {
        let processes = own.map_or_else(|| vec![Process::UNKNOWN], |own| own.processes);
        Self { pid_namespace: UNSEEN, processes, groups: Vec::new() }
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
            && self.groups.iter().all(|group| system::group_is_gone(*group))
    }

    /// Whether the ids mean the same here as where they were written down.
    pub(super) fn can_be_seen_from(&self, machine: &Machine) -> bool {
        self.pid_namespace == machine.pid_namespace
    }
}

impl Process {
    /// Stands for a process that cannot find its own start time.
    const UNKNOWN: Self = Self { pid: 0, start: 0 };
    /// Stands for holders that are no longer listed. No process is equal to it.
    const MANY: Self = Self { pid: 0, start: 1 };

    fn find(pid: u32) -> Option<Self> {
        let pid = i32::try_from(pid).ok()?;
        Some(Self { pid, start: system::start_of(pid)? })
    }

    fn is_gone(&self) -> bool {
        matches!(self.liveness(), Liveness::Gone)
    }

    pub(super) fn liveness(&self) -> Liveness<Watch> {
        system::liveness(self.pid, self.start)
    }
}

/// Two processes can compare clocks and process ids only if these are equal.
#[derive(Clone, Debug)]
pub(super) struct Machine {
    /// `None` if the system does not tell: then each opening of the store counts as a new boot.
    pub(super) boot_id: Option<String>,
    pub(super) time_namespace: u64,
    pub(super) pid_namespace: u64,
}

impl Machine {
    pub(super) fn this() -> Result<Self, LocalError> {
        let unread = |(file, error)| LocalError::io("read the metadata of", Path::new(file))(error);
        Ok(Self {
            boot_id: system::boot_id(),
            time_namespace: system::time_namespace(),
            pid_namespace: system::pid_namespace().map_err(unread)?,
        })
    }
}

#[cfg(test)]
mod tests {
    use std::process::Child;

    use super::*;

    fn child() -> Child {
        system::idle_process().spawn().unwrap()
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
        assert_eq!(Proof::unseen(Some(own.clone())).without(&own, &machine), None);
        child.kill().unwrap();
        child.wait().unwrap();
        assert!(!both.all_gone(&machine) && !detached.all_gone(&machine));
        assert_eq!(both.without(&own, &machine), None, "a dead holder ends no detached lease");
        assert!(
            !Proof::unseen(Some(own.clone()))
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
    fn a_proof_waits_for_its_groups() {
        let (machine, mut child) = (Machine::this().unwrap(), child());
        // No system says that the group 0 is gone.
        let [alone, with_group] = [vec![], vec![0]].map(|groups| proof(vec![child.id()], groups));
        child.kill().unwrap();
        child.wait().unwrap();
        assert!(alone.all_gone(&machine) && !with_group.all_gone(&machine));
    }
}
